package plans

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/volume/inode"
)

// A rewound is the Directory as it was before an interrupted plan began. It is a copy,
// because starting nodes announce their inodes even while the plan is resumed.
//
// The plan's last write may have reached only some copies. Recovery may have chosen
// another copy than the one that the table describes. So the inodes decide, not the
// table.
type rewound struct {
	Directory
	vdis map[sheep.VDIID]sheep.VDI
	used []byte // as UsedBitmap has it
}

// rewind returns o with the Directory from before the plan of t. time and names identify
// the VDIs that the plan creates. For a first execution it returns o itself.
func (o *Operations) rewind(ctx context.Context, t Task, time uint64, names ...string) (*Operations, error) {
	if !t.Retry {
		return o, nil
	}
	if err := o.awaitAll(ctx); err != nil {
		return nil, err
	}
	before := *o
	r := rewoundNow(o.dir)
	before.dir = r
	var named []sheep.VDI
	for _, name := range slices.Compact(slices.Clone(names)) {
		named = append(named, before.named(name)...)
	}
	for _, v := range named {
		b, err := o.readField(ctx, v, inode.CreateField, 16)
		if errors.Is(err, sheep.ErrNoObject) {
			continue
		}
		if err != nil {
			return nil, err
		}
		switch frozen := binary.LittleEndian.Uint64(b[inode.SnapTimeField-inode.CreateField:]); {
		case binary.LittleEndian.Uint64(b) == time:
			r.forget(v.ID)
		case frozen == time, frozen == 0:
			v.Snapshot = false
			r.vdis[v.ID] = v
		}
	}
	if err := before.forgetBegun(ctx, r, t, names, time); err != nil {
		return nil, err
	}
	return &before, nil
}

// awaitAll returns when the cluster knows all VDIs. Until then an unused number may be
// taken.
func (o *Operations) awaitAll(ctx context.Context) error {
	return o.progress.retryWhileHalted(ctx, func(ctx context.Context) error {
		if err := o.allKnown(ctx); err != nil {
			return fmt.Errorf("%w: %w", sheep.ErrHalt, err)
		}
		return nil
	})
}

// rewoundNow copies dir. It repeats that until list and bitmap agree.
func rewoundNow(dir Directory) rewound {
	r := rewound{Directory: dir, used: dir.UsedBitmap()}
	for {
		r.vdis = make(map[sheep.VDIID]sheep.VDI)
		for _, v := range dir.VDIs() {
			r.vdis[v.ID] = v
		}
		used := dir.UsedBitmap()
		if bytes.Equal(used, r.used) {
			return r
		}
		r.used = used
	}
}

// forgetBegun takes the VDIs out of r that the plan has begun to make. The plan has frozen
// their numbers before it wrote their inodes.
func (o *Operations) forgetBegun(ctx context.Context, r rewound, t Task, names []string, time uint64) error {
	for _, id := range t.Frozen {
		v, ok := r.vdis[id]
		if !ok {
			continue
		}
		h, err := inode.ReadHeader(ctx, o.next, v)
		missing := errors.Is(err, sheep.ErrNoObject)
		if err != nil && !missing {
			return err
		}
		if _, staged := stageOf(h.Unused[:], t.Index); staged || missing && v.Deleted || slices.Contains(names, h.Name) && h.CreateTime == time {
			r.forget(id)
		}
	}
	return nil
}

// forget drops a VDI that the plan has created.
func (r rewound) forget(id sheep.VDIID) {
	delete(r.vdis, id)
	r.used[id/8] &^= 1 << (id % 8)
}

func (r rewound) VDI(id sheep.VDIID) (sheep.VDI, bool) {
	v, ok := r.vdis[id]
	return v, ok
}

func (r rewound) VDIs() []sheep.VDI {
	list := make([]sheep.VDI, 0, len(r.vdis))
	for _, id := range slices.Sorted(maps.Keys(r.vdis)) {
		list = append(list, r.vdis[id])
	}
	return list
}

func (r rewound) VDIsNamed(name string) []sheep.VDI {
	return slices.DeleteFunc(r.VDIs(), func(v sheep.VDI) bool { return v.Name != name })
}

// UsedBitmap returns a copy, because the caller may change it.
func (r rewound) UsedBitmap() []byte { return slices.Clone(r.used) }
