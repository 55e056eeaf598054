package world

import (
	"context"
	"errors"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/admin/trash"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/tests/sim/model"
)

// restoreAttempts is how often an admin restores a deleted disk. Each attempt may meet other
// nodes.
const restoreAttempts = 3

// A deletion is a read of all cells, whose values show in each restore from the trash.
type deletion struct {
	*disk
	vdi   sheep.VDIID
	taken *model.Read
}

func (d *disk) delete(a *admin) deletion {
	del := deletion{disk: d, taken: d.model.Read()}
	a.insist(d, "looks the disk up", func(ctx context.Context, c *remote.Cluster) (err error) {
		del.vdi, err = c.Lookup(ctx, d.name, remote.Version{})
		return err
	})
	a.insist(d, "deletes the disk", func(ctx context.Context, c *remote.Cluster) error {
		return unless(c.DeleteVDI(ctx, d.name, remote.Version{}), proto.ResultNoVDI)
	})
	del.taken.Done()
	return del
}

// restore fails the run if a restore succeeds with anything but what the disk had. A restore may
// fail, because the trash is no promise, but no guest empties its disk.
func (d deletion) restore(a *admin) {
	g := d.newGuest("reader", false)
	defer g.close()
	for range restoreAttempts {
		time.Sleep(a.upTo(outage / 2))
		c := a.at(pick(a.dice, d.w.machines...))
		image, err := d.read(context.Background(), c)
		c.Close()
		if errors.Is(err, trash.ErrEmptied) {
			g.fail(span{}, "the restore has failed: %v", err)
		}
		if err != nil {
			g.say(span{}, "cannot restore the disk: %v", err)
			continue
		}
		all := make([]model.Value, cells)
		for i := range objects {
			part := wholeObject(i)
			values, err := part.decode(image[i<<objectShift:][:part.length()])
			if err != nil {
				g.fail(part, "the restored disk: %v", err)
			}
			copy(all[part.first:], values)
		}
		g.say(span{}, "has restored %v", all)
		g.judge(d.taken, span{0, cells}, all)
	}
}

// read restores the disk into memory.
func (d deletion) read(ctx context.Context, c *remote.Cluster) ([]byte, error) {
	m, err := c.Membership(ctx)
	if err != nil {
		return nil, err
	}
	t, err := trash.Open(ctx, c, m.Nodes)
	if err != nil {
		return nil, err
	}
	for _, found := range t.Deletions {
		if found.Key.ID.VDI() != d.vdi {
			continue
		}
		r, err := found.Prepare(ctx)
		if err != nil {
			return nil, err
		}
		image := make([]byte, objects<<objectShift)
		return image, r.Run(ctx, func(p []byte, at uint64) error { copy(image[at:], p); return nil }, func(uint64) {})
	}
	return nil, errors.New("it is not in the trash")
}
