package native

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/proto"
)

// setHealDelay serves SET_HEAL_DELAY. The payload is the delay in nanoseconds.
func (o *adminOps) setHealDelay(r *Request) {
	n := binary.LittleEndian.Uint64(r.Data)
	if n > math.MaxInt64 {
		invalid(r)
		return
	}
	r.finish(o.Cluster.Recovery().SetHealDelay(r.Ctx, time.Duration(n)))
}

// maintainNode serves MAINTAIN_NODE.
func (o *adminOps) maintainNode(r *Request) {
	order, err := proto.DecodeNodeOrder(r.Data)
	if err == nil && order.Value > math.MaxInt64 {
		err = sheep.ErrInvalid
	}
	if err == nil {
		err = o.Cluster.Recovery().Maintain(r.Ctx, order.Node.Addr, time.Duration(order.Value))
	}
	r.finish(err)
}

// drainNode serves DRAIN_NODE. The value 1 begins a drain, and 0 cancels it.
func (o *adminOps) drainNode(r *Request) {
	order, err := proto.DecodeNodeOrder(r.Data)
	if err == nil && order.Value > 1 {
		err = sheep.ErrInvalid
	}
	if err == nil {
		err = o.Cluster.Recovery().Drain(r.Ctx, order.Node.Addr, order.Value == 0)
	}
	r.finish(err)
}

// setHealRate serves SET_HEAL_RATE. The payload is in bytes per second, and 0 lifts the
// limit. It concerns only this node, until its next start.
func (o *adminOps) setHealRate(r *Request) {
	t := o.Recovery.Throttle()
	t.Rate = binary.LittleEndian.Uint64(r.Data)
	o.Recovery.SetThrottle(t)
	succeed(r)
}

// setRecovery serves SET_RECOVERY. C's throttle has no byte rate, so that limit stays.
func (o *adminOps) setRecovery(r *Request) {
	asked, err := proto.DecodeThrottle(r.Data)
	if err == nil {
		t := o.Recovery.Throttle()
		t.Max, t.Interval = asked.Max, asked.Duration()
		o.Recovery.SetThrottle(t)
		o.throttle.Store(&asked)
	}
	r.finish(err)
}

// getRecovery serves GET_RECOVERY.
func (o *adminOps) getRecovery(r *Request) {
	t := o.Recovery.Throttle()
	reply := proto.Throttle{Max: t.Max, Interval: uint64(t.Interval.Milliseconds()), On: t.Max > 0 && t.Interval > 0}
	if asked := o.throttle.Load(); asked != nil && asked.Duration() == t.Interval {
		reply.Interval = asked.Interval // may exceed the longest time.Duration
	}
	r.replyRecord(proto.ThrottleSize, reply.Append)
}

// statRecovery serves STAT_RECOVERY. A blocked recovery keeps its phase but is not active,
// because scripts wait for the end of the activity before they start the absent node.
func (o *adminOps) statRecovery(r *Request) {
	p := o.Recovery.Progress()
	s := proto.RecoveryState{Active: p.Running && !p.Blocked, Finished: p.Finished, Total: p.Total}
	if p.Running {
		s.Phase = proto.RecoveryRunning
	}
	if done, total, moving := o.Disks.Moving(); moving && !s.Active { // scripts wait for this after a plug
		s = proto.RecoveryState{Active: true, Phase: proto.RecoveryRunning, Finished: done, Total: total}
	}
	r.replyRecord(proto.RecoveryStateSize, s.Append)
}

// checkStrips serves CHECK_STRIPS.
func (o *adminOps) checkStrips(r *Request) { o.stripMap(r, Strips.Check) }

// locateStrips serves LOCATE_STRIPS.
func (o *adminOps) locateStrips(r *Request) { o.stripMap(r, Strips.Locate) }

func (o *adminOps) stripMap(r *Request, ask func(Strips, context.Context, sheep.ObjectID) (proto.StripMap, error)) {
	id := proto.DecodeObjectBody(r.Header.Body).ID
	if ref, known := o.Cluster.Ref(id); !known || !ref.Policy.Erasure() {
		invalid(r)
		return
	}
	m, err := ask(o.Strips, r.Ctx, id)
	if err != nil {
		r.fail(err)
		return
	}
	r.Reply(proto.Response{}, m.Append(nil))
}

// setMinParity serves SET_MIN_PARITY.
func (o *adminOps) setMinParity(r *Request) {
	r.finish(o.Cluster.SetMinParity(r.Ctx, binary.LittleEndian.Uint32(r.Data)))
}

// enableRecover serves ENABLE_RECOVER.
func (o *adminOps) enableRecover(r *Request) { r.finish(o.Cluster.Recovery().SetRecovery(r.Ctx, true)) }

// disableRecover serves DISABLE_RECOVER.
func (o *adminOps) disableRecover(r *Request) {
	r.finish(o.Cluster.Recovery().SetRecovery(r.Ctx, false))
}

// forceRecover serves FORCE_RECOVER: the cluster goes on with the members that are
// present. The answer lists the nodes of the previous epoch.
//
// A lost majority takes two requests. The first restarts all nodes with a new log. The
// second, after they have joined, starts the service.
func (o *adminOps) forceRecover(r *Request) {
	v := o.Cluster.View()
	restart, err := o.Cluster.Recovery().RecoverQuorum(r.Ctx)
	switch {
	case err == nil:
		r.Reply(proto.Response{})
		restart()
		return
	case !errors.Is(err, sheep.ErrNotSupported) && !errors.Is(err, cluster.ErrQuorum):
		r.conn.server.log.Warn("the recovery cannot be forced", "err", err) // the answer has no room for the reason
		r.fail(err)
		return
	case !errors.Is(v.Serving(), sheep.ErrWaitForJoin) && !v.MayWait():
		r.fail(proto.ErrForceRecover)
		return
	case int(r.Header.Room()) < len(v.Nodes)*proto.NodeSize:
		invalid(r)
		return
	}
	if err := o.Cluster.Recovery().ForceRecover(r.Caller.Waiting(r.Ctx)); err != nil {
		if errors.Is(err, sheep.ErrInvalid) {
			err = proto.ErrForceRecover
		}
		r.fail(err)
		return
	}
	r.Reply(proto.Response{}, proto.AppendNodes(nil, v.Nodes))
}
