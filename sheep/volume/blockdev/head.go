package blockdev

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// A snapshot turns the VDI of an open Disk read-only, and gives the name to a new VDI.
// Nobody tells the Disk. A request finds out when its write is refused, or when it reads
// the header. It then looks the name up, switches the Disk to the new head, and starts
// again. The users of the Disk notice nothing, unless the name now stands for other data.

// errMoved says that the head has become a snapshot.
var errMoved = errors.New("the head has become a snapshot")

// identitySize covers the header fields that identify a head: name, creation time and
// snapshot time.
const identitySize = inode.VMClockField

// A head is the inode that a Disk works on.
type head struct {
	watcher MapWatcher // nil if there is none
	vdi     sheep.VDI
	frozen  bool // a snapshot: its map does not change
	name    string
	created uint64 // time
	cache   mapCache
	stop    func() // ends the watching
	local   bool   // the host is a LocalHost
}

// openHead returns the head of v and the size of the disk. Clients can write inodes, so
// it checks the size and the object size before any arithmetic uses them.
func (d *Disk) openHead(ctx context.Context, v sheep.VDI) (*head, uint64, error) {
	header, err := inode.ReadHeader(ctx, d.host, v)
	size := header.Size
	switch {
	case errors.Is(err, sheep.ErrNoObject):
		return nil, 0, sheep.ErrNoVDI
	case err != nil:
		return nil, 0, err
	case header.Name == "":
		return nil, 0, sheep.ErrNoVDI
	case v.BlockShift < sheep.MinBlockShift || v.BlockShift > sheep.MaxBlockShift:
		return nil, 0, fmt.Errorf("%w: VDI %v has block size shift %d", sheep.ErrInvalid, v.ID, v.BlockShift)
	case size > inode.MaxSize(v.BlockShift, header.Hyper()):
		return nil, 0, fmt.Errorf("%w: VDI %v has %d bytes", sheep.ErrInvalid, v.ID, size)
	}
	v.Hyper = header.Hyper()
	h := &head{vdi: v, frozen: d.readOnly, name: header.Name, created: header.CreateTime, stop: func() {}}
	h.cache.limit = d.cfg.MapPages
	if w, ok := d.base.(MapWatcher); ok {
		h.watcher = w
		h.stop = w.WatchMap(v.ID, h.cache.written)
		_, h.local = w.(LocalHost)
	}
	return h, size, nil
}

// fail wraps err in an Error. id is 0 if no single object is concerned.
func (h *head) fail(op string, id sheep.ObjectID, err error) error {
	return &Error{Op: op, Name: h.name, VDI: h.vdi.ID, Object: id, Err: err}
}

// object returns the head's own object at index.
func (h *head) object(index uint32) sheep.ObjectID { return sheep.DataObject(h.vdi.ID, index) }

// ref returns the reference of the inode.
func (h *head) ref() sheep.Ref { return h.vdi.Ref(sheep.InodeObject(h.vdi.ID)) }

// version returns the version of the map, and whether it may be kept in memory.
func (h *head) version() (uint64, bool) {
	switch {
	case h.frozen:
		return 0, true
	case h.watcher == nil:
		return 0, false
	}
	return h.watcher.MapVersion(h.vdi.ID)
}

// owner returns the VDI that owns the object at index, or 0 for a hole. It fails with
// errMoved if the head has become a snapshot.
func (h *head) owner(ctx context.Context, op *diskOp, index uint32) (sheep.VDIID, error) {
	err := h.owners(ctx, op, index, op.owner[:])
	return op.owner[0], err
}

// owners fills owners with the slots from index on, which must lie in one page. It reads
// the inode directly if the map may not be cached or keeps changing.
//
// One request loads a missing page, and the others wait for it. The page is kept only if
// the map's version is the same before and after the read.
func (h *head) owners(ctx context.Context, op *diskOp, index uint32, owners []sheep.VDIID) error {
	if local, ok := h.watcher.(LocalHost); ok {
		if err := local.AwaitCreations(ctx, op.host, h.vdi.ID, index, len(owners)); err != nil {
			return err
		}
	}
	for range maxAttempts {
		version, ok := h.version()
		if !ok {
			break
		}
		p, mine, found := h.cache.find(version, index, owners)
		if found {
			return nil
		}
		if !mine {
			if err := p.wait(ctx); err != nil {
				return err
			}
			continue
		}
		first := index / cachedSlots * cachedSlots
		err := h.readSlots(ctx, op, first, p.slots[:], make([]byte, cachedSlots*proto.MapEntrySize))
		now, ok := h.version()
		if h.cache.endLoad(p, index, owners, err == nil && ok && now == version) || err != nil {
			return err
		}
	}
	if len(owners) == 1 {
		return h.readSlots(ctx, op, index, owners, op.slot[:])
	}
	return h.readSlots(ctx, op, index, owners, make([]byte, len(owners)*proto.MapEntrySize))
}

// holesAreCertain reports whether the Disk may skip zeroing a hole. A gateway that does not own
// the VDI may not: the owner could be creating the object.
func (h *head) holesAreCertain() bool {
	_, ok := h.version()
	return ok || !h.local
}

// readSlots reads slots from the inode, with buf as scratch space. It checks the header
// afterwards, because the cleared map of a deleted VDI would read as holes.
func (h *head) readSlots(ctx context.Context, op *diskOp, first uint32, owners []sheep.VDIID, buf []byte) error {
	var err error
	if h.vdi.Hyper {
		err = inode.NewTree(op.host, h.vdi).Owners(ctx, first, owners)
	} else {
		err = op.host.Read(ctx, h.ref(), buf, inode.SlotOffset(first))
	}
	switch {
	case errors.Is(err, sheep.ErrNoObject):
		return sheep.ErrNoVDI
	case err != nil:
		return fmt.Errorf("read map of VDI %v: %w", h.vdi.ID, err)
	}
	for i := range owners {
		if !h.vdi.Hyper {
			owners[i] = inode.OwnerAt(buf, i)
		}
	}
	return h.checkHeader(ctx, op)
}

// checkHeader returns errMoved if the head has become a snapshot, which may have been
// deleted since, and sheep.ErrNoVDI if the VDI is deleted or has another name.
func (h *head) checkHeader(ctx context.Context, op *diskOp) error {
	b := op.header[:]
	err := op.host.Read(ctx, h.ref(), b, 0)
	switch {
	case errors.Is(err, sheep.ErrNoObject):
		return sheep.ErrNoVDI
	case err != nil:
		return fmt.Errorf("read inode of VDI %v: %w", h.vdi.ID, err)
	}
	created := binary.LittleEndian.Uint64(b[inode.CreateField:]) == h.created
	snapshot := binary.LittleEndian.Uint64(b[inode.SnapTimeField:]) != 0
	switch {
	case b[inode.NameField] == 0 && created && snapshot && !h.frozen:
		return errMoved
	case b[inode.NameField] == 0:
		return fmt.Errorf("%w: the VDI was deleted", sheep.ErrNoVDI)
	case !created,
		len(h.name) < proto.LabelSize && b[len(h.name)] != 0, string(b[:len(h.name)]) != h.name:
		return fmt.Errorf("%w: the VDI was renamed or replaced", sheep.ErrNoVDI)
	case snapshot && !h.frozen:
		return errMoved
	}
	return nil
}

// follow replaces old by the present head of its name. It does nothing if another
// request was first.
func (d *Disk) follow(ctx context.Context, old *head) error {
	select {
	case d.moving <- struct{}{}:
		defer func() { <-d.moving }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	switch d.head.Load() {
	case nil:
		return ErrClosed
	case old:
	default:
		return nil
	}
	v, err := d.host.Lookup(ctx, old.name, "", 0)
	if err != nil {
		return fmt.Errorf("look up the head: %w", err)
	}
	old.cache.forgetAll()
	if v.ID == old.vdi.ID {
		return nil
	}
	h, size, err := d.openHead(ctx, v)
	if err != nil {
		return err
	}
	if err := d.inherits(ctx, h, old); err != nil {
		h.stop()
		return err
	}
	d.mu.Lock()
	d.former = append(d.former, old.vdi.ID)
	d.mu.Unlock()
	d.grow(size)
	if !d.head.CompareAndSwap(old, h) {
		h.stop()
		return ErrClosed
	}
	old.stop()
	return nil
}

// inherits fails with sheep.ErrNoVDI if h provably does not descend from old. After a
// rollback, or with a new VDI of the same name, the users would see foreign data.
func (d *Disk) inherits(ctx context.Context, h, old *head) error {
	if h.vdi.BlockShift != old.vdi.BlockShift {
		return fmt.Errorf("%w: the VDI was replaced", sheep.ErrNoVDI)
	}
	v := h.vdi
	for range sheep.MaxVDIs {
		if v.Parent == old.vdi.ID {
			return nil
		}
		if v.Parent == 0 || v.SnapID <= old.vdi.SnapID && v.Name == old.vdi.Name {
			return fmt.Errorf("%w: the VDI was replaced", sheep.ErrNoVDI)
		}
		header, err := inode.ReadHeader(ctx, d.host, sheep.VDI{ID: v.Parent, Policy: v.Policy, BlockShift: v.BlockShift})
		switch {
		case errors.Is(err, sheep.ErrNoObject):
			return nil // removed since, it may have come from old
		case err != nil:
			return err
		}
		v = sheep.VDI{ID: header.VDI, Name: header.Name, SnapID: header.SnapID, Parent: header.Parent, Policy: v.Policy, BlockShift: v.BlockShift}
	}
	return nil
}

// grow makes the disk size bytes large unless it is larger.
func (d *Disk) grow(size uint64) {
	for {
		old := d.size.Load()
		if size <= old || d.size.CompareAndSwap(old, size) {
			return
		}
	}
}
