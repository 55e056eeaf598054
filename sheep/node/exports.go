package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"sheepdog/nbd"
	"sheepdog/sheep"
	"sheepdog/sheep/blockdev"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/inode"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/size"
)

// exports offers the disks of the cluster to NBD clients: each by its name, its
// snapshots as NAME@TAG and NAME:ID, read-only.
type exports struct {
	disks   *blockdev.Shared[diskKey, *diskSession] // the same for all front doors
	host    *diskHost
	cluster *cluster.Cluster
	cfg     NBDConfig
}

// A selection is the disk or the snapshot that the name of an export stands for.
type selection struct {
	blockdev.Selection
	vdi sheep.VDI
}

// List returns the disks, each followed by its snapshots.
func (e *exports) List(ctx context.Context) ([]nbd.Export, error) {
	if err := e.cluster.View().Serving(); err != nil {
		return nil, withErrno(fmt.Errorf("list the disks: %w", err))
	}
	var list []nbd.Export
	for _, v := range e.visible() {
		h, err := inode.ReadHeader(ctx, e.host, v)
		if errors.Is(err, sheep.ErrNoObject) || err == nil && h.Name == "" {
			continue // deleted meanwhile
		}
		if err != nil {
			return nil, fmt.Errorf("list disk %s: %w", v.Name, err)
		}
		list = append(list, nbd.Export{Name: exportName(v, h.Tag), Description: describe(v, h)})
	}
	return list, nil
}

// visible returns the VDIs that may be exported, in the order of the list.
func (e *exports) visible() []sheep.VDI {
	vdis := e.cluster.VDIs()
	vdis = slices.DeleteFunc(vdis, func(v sheep.VDI) bool { return v.Deleted || v.Name == "" || !e.exported(v.Name) })
	slices.SortFunc(vdis, func(a, b sheep.VDI) int {
		head := func(v sheep.VDI) uint32 { // before all snapshots
			if !v.Snapshot {
				return 0
			}
			return v.SnapID
		}
		return cmp.Or(strings.Compare(a.Name, b.Name), cmp.Compare(head(a), head(b)))
	})
	return vdis
}

// exported reports whether the disk may be exported at all.
func (e *exports) exported(name string) bool {
	if len(e.cfg.Globs) == 0 {
		return true
	}
	return slices.ContainsFunc(e.cfg.Globs, func(glob string) bool {
		ok, err := path.Match(glob, name)
		return ok && err == nil
	})
}

func exportName(v sheep.VDI, tag string) string {
	switch {
	case !v.Snapshot:
		return v.Name
	case tag != "":
		return v.Name + "@" + tag
	}
	return fmt.Sprintf("%s:%d", v.Name, v.SnapID)
}

func describe(v sheep.VDI, h proto.InodeHeader) string {
	what := "disk"
	if v.Snapshot {
		what = fmt.Sprintf("snapshot %d of %s", v.SnapID, proto.TimeFromWire(h.SnapTime).UTC().Format(time.DateTime))
	}
	return fmt.Sprintf("%s, %s, redundancy %v", what, size.Human(h.Size), v.Policy)
}

// Stat says what a client would get, without opening anything.
func (e *exports) Stat(ctx context.Context, name string) (nbd.Info, error) {
	sel, err := e.find(ctx, name)
	if err != nil {
		return nbd.Info{}, err
	}
	h, err := inode.ReadHeader(ctx, e.host, sel.vdi)
	if err != nil {
		return nbd.Info{}, withErrno(err)
	}
	return e.info(sel, h.Size), nil
}

// info describes a disk of that size to clients.
func (e *exports) info(sel selection, bytes uint64) nbd.Info {
	return nbd.Info{
		Size: bytes, ReadOnly: e.cfg.ReadOnly || sel.vdi.Snapshot, MultiConn: true, Preferred: preferredBlock, CheapExtents: true, Grows: true,
		Description: fmt.Sprintf("redundancy %v, objects of %d MiB", sel.vdi.Policy, 1<<sel.vdi.BlockShift>>20),
	}
}

// preferredBlock is the size from which on a write does not cost a read.
const preferredBlock = 4096

// Open opens the disk that name stands for. Connections to the same disk share one
// blockdev.Disk, so a flush on any of them covers the writes of all. The error is ENOENT
// for an unknown name, and EBUSY if another client has locked the disk.
func (e *exports) Open(ctx context.Context, name string, client nbd.Client) (nbd.Device, error) {
	sel, err := e.find(ctx, name)
	if err != nil {
		return nil, err
	}
	dev, err := e.open(ctx, sel, sheep.Client{Kind: "nbd", Addr: client.Addr}, client.Present)
	if err != nil {
		return nil, err
	}
	return dev, nil
}

// open opens sel for a client of any front door.
func (e *exports) open(ctx context.Context, sel selection, client sheep.Client, present func(uint64) context.Context) (*device, error) {
	key := diskKey{name: sel.Name}
	if sel.vdi.Snapshot {
		key = diskKey{snapshot: sel.vdi.ID}
	}
	caller := sheep.NewCaller(client)
	caller.WriteBack, caller.Greeted = true, time.Now()
	user := blockdev.User{Caller: &caller, Writes: !e.cfg.ReadOnly && !sel.vdi.Snapshot}
	d, err := e.disks.Open(ctx, key, newDiskSession(e.host, sel, &caller), user)
	if err != nil {
		return nil, withErrno(err)
	}
	dev := &device{disk: d, info: e.info(sel, d.Size()), present: present, caller: caller}
	dev.writer = dev.view(0, d.Session.claim)
	return dev, nil
}

// find returns what name stands for. A name with "@" or ":" has several readings, and the
// first one that exists counts. A disk outside NBDConfig.Globs looks like a missing one.
func (e *exports) find(ctx context.Context, name string) (selection, error) {
	waiting := e.cluster.View().Serving()
	for _, sel := range blockdev.Selections(name) {
		if sel.Name == "" || !e.exported(sel.Name) {
			continue
		}
		v, err := e.host.Lookup(ctx, sel.Name, sel.Tag, sel.SnapID)
		if err == nil {
			return selection{sel, v}, nil
		}
		if !errors.Is(err, sheep.ErrNoVDI) && !errors.Is(err, sheep.ErrNoTag) {
			return selection{}, withErrno(fmt.Errorf("look up %s: %w", name, err))
		}
	}
	if waiting != nil { // absent nodes may know the disk
		return selection{}, withErrno(fmt.Errorf("look up %s: %w", name, waiting))
	}
	return selection{}, fmt.Errorf("%w: no disk %q; nbdinfo --list shows all", syscall.ENOENT, name)
}
