package admin

import (
	"cmp"
	"context"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/order"
)

// A GroupRequest describes snapshots of up to 32 volumes.
type GroupRequest struct {
	Names  []string
	Tag    string       // of each snapshot; required
	Labels sheep.Labels // each snapshot gets these and those of its volume
}

// SnapshotGroup takes a snapshot of each volume at one instant, and returns them in the order of
// the names. If a client has sent a write after the answer to another one, the group never has the
// later write without the earlier one.
//
// A repetition returns the same snapshots. If only some volumes have the tag, the code is Exists.
func (s Volumes) SnapshotGroup(ctx context.Context, r GroupRequest) ([]Volume, error) {
	if r.Tag == "" || IsSnapshotID(r.Tag) {
		return nil, refuse(Invalid, "Snapshots with labels or of several volumes need a tag that is not a number")
	}
	err := checkLabels(r.Labels)
	for _, name := range r.Names {
		err = cmp.Or(err, Ref{Name: name, Tag: r.Tag}.check())
	}
	if err != nil {
		return nil, err
	}
	if _, err := s.rc.Order(ctx, order.Order{Snapshot: &order.Snapshot{Names: r.Names, Tag: r.Tag, Labels: r.Labels}}); err != nil {
		return nil, orderFailed(err, "Failed to create snapshot for %s", strings.Join(r.Names, ", "))
	}
	snapshots := make([]Volume, len(r.Names))
	for i, name := range r.Names {
		if snapshots[i], err = s.Get(ctx, Ref{Name: name, Tag: r.Tag}); err != nil {
			return nil, err
		}
	}
	return snapshots, nil
}
