package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/order"
	"sheepdog/sheep/rpc/report"
)

// The keys of labels that mirrors set.
const (
	// MirrorLabel marks a volume that a mirror has created. The value is the id of the mirror.
	MirrorLabel = "sheepdog/mirror"

	// PointLabel marks a snapshot that a mirror deletes when it is done. The value is the tag.
	PointLabel = "sheepdog/point"

	// UnfilledLabel marks the copy of a mirror until the first round has ended. Such a volume reads as
	// zeroes, so Backups.Create refuses it and its snapshots.
	UnfilledLabel = "sheepdog/unfilled"
)

// mirrorLabels are the keys that a restored volume does not get, because it is no part of a mirror.
var mirrorLabels = []string{MirrorLabel, PointLabel, strings.TrimSuffix(string(sheep.Internal), "=")}

// A LabelRequest changes the labels of a volume or a snapshot.
type LabelRequest struct {
	Ref
	Set    sheep.Labels // are added, or get these values
	Remove []string     // keys; a missing one is no error
	Clear  bool         // first remove all
}

// Parse adds the changes in words to r: KEY=VALUE sets a label, and KEY- removes one.
func (r *LabelRequest) Parse(words ...string) error {
	for _, word := range words {
		key, removes := strings.CutSuffix(word, "-")
		if removes = removes && !strings.Contains(word, "="); removes {
			word = key + "="
		}
		l, err := sheep.ParseLabels(word)
		if removes {
			r.Remove = append(r.Remove, key)
		} else if err == nil {
			r.Set, err = r.Set.With(l)
		}
		if err != nil {
			return orderFailed(err, "Invalid labels")
		}
	}
	return nil
}

// Label changes labels in one step. A volume keeps its labels for life. A snapshot starts with
// those of its volume, and later changes of either leave the other alone.
func (s Volumes) Label(ctx context.Context, r LabelRequest) (Volume, error) {
	if err := cmp.Or(r.check(), checkLabels(r.Set)); err != nil {
		return Volume{}, err
	}
	id, err := s.rc.Order(ctx, order.Order{Label: &order.Label{Of: r.order(), Set: r.Set, Remove: r.Remove, Clear: r.Clear}})
	if err != nil {
		return Volume{}, orderFailed(err, "Failed to label %s", r.describe(0))
	}
	return s.describe(ctx, id)
}

func checkLabels(l sheep.Labels) error {
	if _, err := sheep.ParseLabels(string(l)); err != nil {
		return orderFailed(err, "Invalid labels")
	}
	return nil
}

func (r Ref) order() order.Ref { return order.Ref{Name: r.Name, Tag: r.Tag, SnapID: r.SnapshotID} }

// orderFailed is failed for a step that changes nothing if it is invalid.
func orderFailed(err error, format string, args ...any) *Error {
	e := failed(err, format, args...)
	if errors.Is(err, sheep.ErrInvalid) {
		e.Code, e.Message = Invalid, strings.Replace(e.Message, sheep.ErrInvalid.Error()+": ", "", 1)
	}
	return e
}

// A SearchRequest selects volumes and snapshots. Its zero value selects all.
type SearchRequest struct {
	Selector    sheep.Selector
	Name        string // only this volume and its snapshots
	NoSnapshots bool
}

// A Match is a volume or a snapshot that Search has found.
type Match struct {
	Name       string       `json:"name"`
	SnapshotID uint32       `json:"snapshot_id"` // 0 for a volume
	ID         ID           `json:"vdi_id"`
	Labels     sheep.Labels `json:"labels"`
}

// Search finds volumes and snapshots by their labels, in the order of their names. It sends one
// request however many there are, and reads no inode. List with a selector tells more of each.
func (s Volumes) Search(ctx context.Context, r SearchRequest) ([]Match, error) {
	all, err := remote.Report[report.Catalog](ctx, s.rc, "")
	if sheep.IsAny(err, sheep.ErrInvalid, sheep.ErrNotSupported) {
		return nil, Refuse(Unsupported, "Labels need a later release of sheep").because(err)
	} else if err != nil {
		return nil, failed(err, "Failed to list the labels")
	}
	matches := []Match{}
	for _, e := range all {
		if (r.Name == "" || r.Name == e.Name) && (!r.NoSnapshots || e.Snapshot == 0) && r.Selector.Matches(e.Labels) {
			matches = append(matches, Match{e.Name, e.Snapshot, ID(e.VDI), e.Labels})
		}
	}
	slices.SortFunc(matches, func(a, b Match) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), cmp.Compare(a.SnapshotID, b.SnapshotID))
	})
	return matches, nil
}

// selected returns the query for the VDIs of r. With a selector it names them, so that the
// listing reads no other inode.
func (s Volumes) selected(ctx context.Context, r ListRequest) (remote.Query, error) {
	q := remote.Query{Name: r.Name, Map: r.Space}
	if r.IDs != nil {
		q.Only = make([]sheep.VDIID, len(r.IDs))
		for i, id := range r.IDs {
			q.Only[i] = sheep.VDIID(id)
		}
		slices.Sort(q.Only)
	}
	if r.Selector.IsZero() || r.IDs != nil {
		return q, nil
	}
	matches, err := s.Search(ctx, SearchRequest{Selector: r.Selector, Name: r.Name, NoSnapshots: r.NoSnapshots})
	q.Only = []sheep.VDIID{}
	for _, m := range matches {
		q.Only = append(q.Only, sheep.VDIID(m.ID))
	}
	slices.Sort(q.Only)
	return q, err
}

// Rename gives a volume and its snapshots another name, in one step. The volume keeps its id, its
// labels, attributes, limits and blocklist, and the history of its backups. It may be repeated.
//
// The code is InUse if a client has the volume or has locked a snapshot. A client that has only
// read loses the volume. The VDIs get new numbers, and the volume then shares its objects with
// the old ones, as it does after a snapshot.
func (s Volumes) Rename(ctx context.Context, from, to string) (Volume, error) {
	if err := cmp.Or(CheckName(from), CheckName(to)); err != nil {
		return Volume{}, err
	}
	id, err := s.rc.Order(ctx, order.Order{Rename: &order.Rename{From: from, To: to}})
	if err != nil {
		return Volume{}, orderFailed(err, "Failed to rename %s", from)
	}
	return s.describe(ctx, id)
}
