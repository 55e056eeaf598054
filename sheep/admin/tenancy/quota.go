package tenancy

import (
	"context"
	"errors"
	"math"
	"slices"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/units"
)

// An Amount is a quota, or what counts against one.
type Amount struct {
	// Space is the sum of the sizes of volumes and snapshots, in bytes. Each counts in full,
	// because writes can fill it, and can end all sharing, without a further request.
	Space     uint64 `json:"space"`
	Volumes   uint64 `json:"volumes"`
	Snapshots uint64 `json:"snapshots"`
}

func (a Amount) plus(b Amount) Amount {
	return Amount{a.Space + min(b.Space, math.MaxUint64-a.Space), a.Volumes + b.Volumes, a.Snapshots + b.Snapshots}
}

// ErrQuota says that a change would exceed the quota of its tenant. Its code is Denied.
var ErrQuota = errors.New("the quota is exceeded")

// admits returns an error unless a, which is a quota, has room for need.
func (a Amount) admits(tenant string, need Amount) error {
	exceeded := func(what string, quota, need any) error {
		return refuseFor(ErrQuota, admin.Denied, "The tenant %s has a quota of %v %s, and would have %v: delete something, or ask for more", tenant, quota, what, need)
	}
	switch {
	case a.Volumes != 0 && need.Volumes > a.Volumes:
		return exceeded("volumes", a.Volumes, need.Volumes)
	case a.Snapshots != 0 && need.Snapshots > a.Snapshots:
		return exceeded("snapshots", a.Snapshots, need.Snapshots)
	case a.Space != 0 && need.Space > a.Space:
		return exceeded("of space", units.Human(a.Space), units.Human(need.Space))
	}
	return nil
}

// holdings are volumes and snapshots under their full names.
type holdings []admin.Volume

// readHoldings returns the volumes and snapshots whose names are wanted.
func readHoldings(ctx context.Context, volumes admin.Volumes, wanted func(name string) bool) (holdings, error) {
	matches, err := volumes.Search(ctx, admin.SearchRequest{})
	if err != nil {
		return nil, err
	}
	matches = slices.DeleteFunc(matches, func(m admin.Match) bool { return !wanted(m.Name) })
	list, err := describe(ctx, volumes, matches, admin.ListRequest{})
	if err == nil && len(list.Unreadable) > 0 {
		err = list.Unreadable[0]
	}
	return list.Volumes, err
}

func (h holdings) amount() (sum Amount) {
	for _, v := range h {
		if v.IsSnapshot() {
			sum = sum.plus(Amount{Space: v.Size, Snapshots: 1})
		} else {
			sum = sum.plus(Amount{Space: v.Size, Volumes: 1})
		}
	}
	return sum
}

// size returns the size of what ref names, or 0.
func (h holdings) size(ref admin.Ref) (size uint64) {
	for _, v := range h {
		if selects(ref, v) {
			size = max(size, v.Size)
		}
	}
	return size
}

func selects(ref admin.Ref, v admin.Volume) bool {
	return ref.Name == v.Name && ref.IsSnapshot() == v.IsSnapshot() && (ref.SnapshotID == v.SnapshotID || ref.Tag != "" && ref.Tag == v.Tag)
}

// withVolume returns h after a change that leaves a volume with at least the size.
func (h holdings) withVolume(name string, size uint64) holdings {
	return h.with(admin.Ref{Name: name}, units.WholeSectors(min(size, admin.MaxHyperSize)))
}

// withSnapshot returns h after a snapshot of a volume. The tag may be empty.
func (h holdings) withSnapshot(name, tag string) holdings {
	return h.with(admin.Ref{Name: name, Tag: tag, SnapshotID: math.MaxUint32}, h.size(admin.Ref{Name: name}))
}

func (h holdings) with(ref admin.Ref, size uint64) holdings {
	i := slices.IndexFunc(h, func(v admin.Volume) bool { return selects(ref, v) })
	if i < 0 {
		return append(h, admin.Volume{Ref: ref, Size: size})
	}
	h[i].Size = max(h[i].Size, size)
	return h
}
