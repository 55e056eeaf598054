package native

import (
	"context"
	"errors"

	"sheepdog/sheep"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/rpc/proto"
)

// getCopy serves GET_COPY, with which dog and the scrubber compare copies. It ignores the
// sender's epoch.
func (d *Daemon) getCopy(r *Request) {
	report, err := d.CopyOf(r.Ctx, proto.DecodeObjectBody(r.Header.Body).ID)
	if err != nil {
		d.fail(r, err)
		return
	}
	d.record(r, proto.CopyReportSize, report.Append)
}

// CopyOf returns the state of this node's copy and a digest of its current content. An
// absent or unreadable copy is not an error; the report's Read field has that result.
func (d *Daemon) CopyOf(ctx context.Context, id sheep.ObjectID) (proto.CopyReport, error) {
	for {
		view := d.Cluster.View()
		report := proto.CopyReport{CopyState: proto.CopyState{ID: id}}
		if m, ok := view.MemberAt(d.Hello.Node); ok {
			report.Joined = m.Joined
		}
		states, err := d.Copies.States(ctx, view.Epoch, []sheep.ObjectID{id})
		if err == nil {
			report.CopyState = wireState(states[0])
			report.Digest, err = d.Copies.Digest(ctx, view.Epoch, id)
			report.Read = proto.ResultOf(err)
		}
		if _, stale := errors.AsType[*sheep.StaleEpochError](err); stale && d.Cluster.View().Epoch != view.Epoch {
			continue
		}
		if err == nil || errors.Is(err, sheep.ErrNoObject) || errors.Is(err, sheep.ErrIO) {
			if report.Read == proto.ResultNoObject {
				report.Bits &^= proto.CopyExists // its file may be gone though the store has not noticed
			}
			return report, nil
		}
		return report, err
	}
}

// wireState encodes the replica's state of a copy.
func wireState(s replica.State) proto.CopyState {
	out := proto.CopyState{ID: s.ID, WriteEpoch: s.Written, UpToDateEpoch: s.UpToDateIn, MemberEpoch: s.Member}
	set := func(bit proto.CopyBits, on bool) {
		if on {
			out.Bits |= bit
		}
	}
	set(proto.CopyExists, s.Exists)
	set(proto.CopyUpToDate, s.UpToDate)
	set(proto.CopyIntent, s.InIntentLog)
	set(proto.CopyBad, s.Bad)
	set(proto.CopyBusy, s.Busy)
	set(proto.CopyRemoved, s.Removed)
	set(proto.CopyFlushed, s.Flushed)
	set(proto.CopyDense, s.Dense)
	return out
}

// recreate serves ACCEPT_LOSS.
func (d *Daemon) recreate(r *Request) {
	b := proto.DecodeObjectBody(r.Header.Body)
	d.finish(r, d.Recreate(r.Ctx, b.ID, b.COW))
}
