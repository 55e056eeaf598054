package verify

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// errInUse means that a client has entered a seemingly leaked object into its map.
var errInUse = errors.New("it is in use now")

// Sweep removes leaked objects, and returns them with a line for each that stays. It reads the maps
// again first, because the user may have taken long to confirm. It keeps the objects of locked VDIs.
//
// A gateway removes only the copies at an object's holders. So Sweep asks all nodes afterwards.
func (c *Verifier) Sweep(ctx context.Context, leaked []sheep.ObjectID) (removed []sheep.ObjectID, problems []string, err error) {
	if leaked, err = c.unreferenced(ctx, leaked); err != nil {
		return nil, nil, err
	}
	open, err := c.openVDIs(ctx)
	if err != nil {
		return nil, nil, err
	}
	var tried []sheep.ObjectID
	for r := range remote.Ordered(slices.Values(leaked), Width, func(id sheep.ObjectID) removal { return c.remove(ctx, id, open) }) {
		switch {
		case ctx.Err() != nil:
			return removed, problems, context.Cause(ctx)
		case r.err != nil:
			problems = append(problems, fmt.Sprintf("failed to remove object %v: %s", r.id, remote.Text(r.err)))
			continue
		case r.removed:
			removed = append(removed, r.id)
		}
		tried = append(tried, r.id)
	}
	still, err := c.present(ctx, tried)
	for _, id := range still {
		problems = append(problems, fmt.Sprintf("object %v is still on a node that should not have it", id))
	}
	return removed, problems, err
}

// openVDIs returns the VDIs that are locked.
func (c *Verifier) openVDIs(ctx context.Context) (map[sheep.VDIID]bool, error) {
	states, err := c.cluster.States(ctx)
	if err != nil {
		return nil, fmt.Errorf("locks cannot be listed: %s", remote.Text(err))
	}
	open := make(map[sheep.VDIID]bool)
	for _, state := range states {
		if state.Lock.State == sheep.Exclusive || state.Lock.State == sheep.Shared {
			open[state.VDI] = true
		}
	}
	return open, nil
}

// A removal is the outcome for one leaked object. If the gateway did not find the
// object, removed is false and err is nil.
type removal struct {
	id      sheep.ObjectID
	removed bool
	err     error
}

// remove removes a leaked object unless a client of its own VDI may be using it. No
// other VDI can begin to use it: a VDI inherits objects only from a map.
func (c *Verifier) remove(ctx context.Context, id sheep.ObjectID, open map[sheep.VDIID]bool) removal {
	r := removal{id: id}
	if open[id.VDI()] {
		r.err = errors.New("somebody has its volume open")
		return r
	}
	if r.err = c.checkUnused(ctx, id); r.err != nil {
		return r
	}
	err := c.cluster.Remove(ctx, id)
	if remote.Result(err) != proto.ResultNoObject {
		r.removed, r.err = err == nil, err
	}
	return r
}

// checkUnused reads the object's slot in the map of its own VDI a last time. It
// returns errInUse if the slot names the object.
func (c *Verifier) checkUnused(ctx context.Context, id sheep.ObjectID) error {
	if k := id.Kind(); k != sheep.KindData && k != sheep.KindLedger || id.Index() >= proto.MaxMapEntries {
		return nil
	}
	slot := make([]byte, proto.MapEntrySize)
	err := c.cluster.Read(ctx, sheep.InodeObject(id.VDI()), slot, proto.MapOffset+id.Index()*proto.MapEntrySize)
	if remote.Result(err) == proto.ResultNoObject {
		return nil // a number without a VDI
	}
	if err != nil || sheep.VDIID(binary.LittleEndian.Uint32(slot)) != id.VDI() {
		return err
	}
	if h, err := c.cluster.Header(ctx, id.VDI()); err != nil || h.Deleted() {
		return err // an interrupted deletion has left the map
	}
	return errInUse
}
