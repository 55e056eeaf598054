package native

import (
	"encoding/binary"
	"math"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// setHealDelay serves SET_HEAL_DELAY. The payload is the delay in nanoseconds.
func (d *Daemon) setHealDelay(r *Request) {
	n := binary.LittleEndian.Uint64(r.Data)
	if n > math.MaxInt64 {
		invalid(d, r)
		return
	}
	d.finish(r, d.Cluster.SetHealDelay(r.Ctx, time.Duration(n)))
}

// maintainNode serves MAINTAIN_NODE.
func (d *Daemon) maintainNode(r *Request) {
	o, err := proto.DecodeNodeOrder(r.Data)
	if err == nil && o.Value > math.MaxInt64 {
		err = sheep.ErrInvalid
	}
	if err == nil {
		err = d.Cluster.Maintain(r.Ctx, o.Node.Addr, time.Duration(o.Value))
	}
	d.finish(r, err)
}

// drainNode serves DRAIN_NODE. The value 1 begins a drain, and 0 cancels it.
func (d *Daemon) drainNode(r *Request) {
	o, err := proto.DecodeNodeOrder(r.Data)
	if err == nil && o.Value > 1 {
		err = sheep.ErrInvalid
	}
	if err == nil {
		err = d.Cluster.Drain(r.Ctx, o.Node.Addr, o.Value == 0)
	}
	d.finish(r, err)
}

// setHealRate serves SET_HEAL_RATE. The payload is in bytes per second, and 0 lifts the
// limit. It concerns only this node, until its next start.
func (d *Daemon) setHealRate(r *Request) {
	t := d.Recovery.Throttle()
	t.Rate = binary.LittleEndian.Uint64(r.Data)
	d.Recovery.SetThrottle(t)
	succeed(d, r)
}

// setRecovery serves SET_RECOVERY. C's throttle has no byte rate, so that limit stays.
func (d *Daemon) setRecovery(r *Request) {
	asked, err := proto.DecodeThrottle(r.Data)
	if err == nil {
		t := d.Recovery.Throttle()
		t.Max, t.Interval = asked.Max, asked.Duration()
		d.Recovery.SetThrottle(t)
		d.throttle.Store(&asked)
	}
	d.finish(r, err)
}

// getRecovery serves GET_RECOVERY.
func (d *Daemon) getRecovery(r *Request) {
	t := d.Recovery.Throttle()
	reply := proto.Throttle{Max: t.Max, Interval: uint64(t.Interval.Milliseconds()), On: t.Max > 0 && t.Interval > 0}
	if asked := d.throttle.Load(); asked != nil && asked.Duration() == t.Interval {
		reply.Interval = asked.Interval // may exceed the longest time.Duration
	}
	d.record(r, proto.ThrottleSize, reply.Append)
}

// statRecovery serves STAT_RECOVERY. A blocked recovery keeps its phase but is not active,
// because scripts wait for the end of the activity before they start the absent node.
func (d *Daemon) statRecovery(r *Request) {
	p := d.Recovery.Progress()
	s := proto.RecoveryState{Active: p.Running && !p.Blocked, Finished: p.Finished, Total: p.Total}
	if p.Running {
		s.Phase = proto.RecoveryRunning
	}
	if done, total, moving := d.Disks.Moving(); moving && !s.Active { // scripts wait for this after a plug
		s = proto.RecoveryState{Active: true, Phase: proto.RecoveryRunning, Finished: done, Total: total}
	}
	d.record(r, proto.RecoveryStateSize, s.Append)
}
