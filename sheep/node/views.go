package node

import (
	"context"
	"net/netip"
	"time"

	"sheepdog/recovery"
	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/vdi"
)

// The parts know of each other only what they need. The types of this file
// show one part as another wants to see it.

// directory shows the cluster to the operations on VDIs.
type directory struct{ *cluster.Cluster }

func (d directory) Defaults() vdi.Defaults {
	s := d.View().Settings
	return vdi.Defaults{
		Copies: s.Copies, CopyPolicy: s.CopyPolicy, BlockShift: s.BlockShift,
		Recycle: s.Flags&cluster.FlagRecycle != 0,
	}
}

// copyStates shows the replica's judgement of its copies on the wire.
type copyStates struct{ *replica.Replica }

func (c copyStates) States(ctx context.Context, e sheep.Epoch, ids []sheep.ObjectID) ([]proto.CopyState, error) {
	states, err := c.Replica.States(ctx, e, ids)
	if err != nil {
		return nil, err
	}
	out := make([]proto.CopyState, len(states))
	for i, s := range states {
		out[i] = proto.CopyState{ID: s.ID, WriteEpoch: s.Written, UpToDateEpoch: s.Current, MemberEpoch: s.Member}
		for bit, on := range map[proto.CopyBits]bool{
			proto.CopyExists: s.Exists, proto.CopyUpToDate: s.UpToDate, proto.CopyIntent: s.InIntentLog, proto.CopyBad: s.Bad,
			proto.CopyBusy: s.Busy, proto.CopyRemoved: s.Removed,
		} {
			if on {
				out[i].Bits |= bit
			}
		}
	}
	return out, nil
}

// recoveryView shows the recovery to the server, in the units of the wire.
type recoveryView struct{ r *recovery.Recoverer }

func (v recoveryView) State() proto.RecoveryState {
	p := v.r.Progress()
	s := proto.RecoveryState{Active: p.Running, Finished: p.Finished, Total: p.Total}
	if p.Running {
		s.Phase = proto.RecoveryRunning
	}
	return s
}

func (v recoveryView) Throttle() proto.Throttle {
	t := v.r.Throttle()
	return proto.Throttle{
		Max: t.Max, Interval: uint64(t.Interval / time.Millisecond), On: t.Max > 0 && t.Interval > 0,
	}
}

func (v recoveryView) SetThrottle(t proto.Throttle) {
	v.r.SetThrottle(recovery.Throttle{Max: t.Max, Interval: t.Duration(), Rate: v.r.Throttle().Rate})
}

func (v recoveryView) SetRate(limit uint64) {
	t := v.r.Throttle()
	t.Rate = limit
	v.r.SetThrottle(t)
}

func (v recoveryView) Repair(ctx context.Context, id sheep.ObjectID, from netip.AddrPort) error {
	return v.r.Repair(ctx, id, from)
}
