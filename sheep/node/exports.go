package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"sheepdog/nbd"
	"sheepdog/sheep"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/front/attachment"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/sheep/volume/inode"
)

// exports offers the disks of the cluster to NBD clients: each by its name, its
// snapshots as NAME@TAG and NAME:ID, read-only. A client names itself by NAME/client=ID.
type exports struct {
	disks   *blockdev.Shared[diskKey, opener] // the same for all front doors
	host    *diskHost
	cluster *cluster.Cluster
	cfg     NBDConfig
}

func (n *node) exports(cfg NBDConfig) *exports {
	return &exports{disks: &n.open, host: n.disks, cluster: n.cluster, cfg: cfg}
}

// A selection is the disk or the snapshot that the name of an export stands for.
type selection struct {
	blockdev.Selection
	vdi    sheep.VDI
	client string // the name that the client has given itself, or empty
}

// A diskKey says which NBD and vhost-user connections share a disk: those to the head of
// one name, whichever VDI that is, and those to one snapshot.
type diskKey struct {
	name     string // of a head
	snapshot sheep.VDIID
}

// An opener is the blockdev.Session of a disk that this node exports.
type opener struct {
	host *diskHost
	sel  selection
	by   *sheep.Caller // the first connection
}

func (o opener) Open(ctx context.Context) (*blockdev.Disk, error) {
	return blockdev.Open(ctx, o.host, o.sel.Name, o.sel.Tag, o.sel.SnapID, blockdev.Config{Caller: o.by})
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
	return fmt.Sprintf("%s, %s, redundancy %v", what, units.Human(h.Size), v.Policy)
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
// for an unknown name, and EPERM if the client may not open the disk.
func (e *exports) Open(ctx context.Context, name string, client nbd.Client) (nbd.Device, error) {
	sel, err := e.find(ctx, name)
	if err != nil {
		return nil, err
	}
	if sel.client == "" && sheep.ValidClientName(client.Name) {
		sel.client = client.Name
	}
	dev, err := e.open(ctx, sel, connection{sheep.Client{Kind: sheep.KindNBD, Addr: client.Addr}, client.Conn, client.Present, client.Left})
	if err != nil {
		return nil, err
	}
	return dev, nil
}

// A connection is what any front door knows of its client.
type connection struct {
	client  sheep.Client
	socket  net.Conn
	present func(n uint64) context.Context // as nbd.Client.Present
	left    func() bool                    // as nbd.Client.Left
}

// open opens sel for a client of any front door. It takes nothing: the first change does.
func (e *exports) open(ctx context.Context, sel selection, c connection) (_ *device, err error) {
	dev := &device{connection: c, caller: sheep.NewCaller(c.client)}
	dev.caller.WriteBack = true
	key := diskKey{snapshot: sel.vdi.ID}
	if !sel.vdi.Snapshot {
		key = diskKey{name: sel.Name}
		dev.session = e.host.attachments.Open(sel.Name, attachment.Connection{
			Client: e.identify(ctx, sel, c), Addr: c.client.Addr, Socket: c.socket, Birth: e.cluster.Index(), // the lookup has synced
		})
		defer func() {
			if err != nil {
				_ = dev.session.Close(ctx, false) // it has claimed nothing
			}
		}()
		if err := dev.session.Admitted(); err != nil {
			return nil, withErrno(err)
		}
	}
	if dev.disk, err = e.disks.Open(ctx, key, opener{e.host, sel, &dev.caller}, blockdev.User{Caller: &dev.caller}); err != nil {
		return nil, withErrno(err)
	}
	dev.info, dev.writer = e.info(sel, dev.disk.Size()), dev.writerFor(0)
	return dev, nil
}

// identify returns the best identity that a connection offers.
func (e *exports) identify(ctx context.Context, sel selection, c connection) sheep.Initiator {
	who := sheep.Initiator{Kind: c.client.Kind, Machine: cluster.MachineOf(c.client, e.cluster.Node()), Name: sel.client}
	if who.Name != "" {
		who.Process.Boot = attachment.BootOf(c.socket) // the name passes from process to process
	} else {
		who.Process = e.host.attachments.ProcessOn(ctx, who.Machine, c.socket)
	}
	return who
}

// clientMark stands between the name of a disk and that of its client.
const clientMark = "/client="

// readings returns the possible meanings of the name of an export.
func readings(name string) (all []selection) {
	for _, sel := range blockdev.Selections(name) {
		all = append(all, selection{Selection: sel})
	}
	if i := strings.LastIndex(name, clientMark); i > 0 && sheep.ValidClientName(name[i+len(clientMark):]) {
		for _, sel := range blockdev.Selections(name[:i]) {
			all = append(all, selection{Selection: sel, client: name[i+len(clientMark):]})
		}
	}
	return all
}

// find returns what name stands for. A name with "@" or ":" has several readings, and the
// first one that exists counts. A disk outside NBDConfig.Globs looks like a missing one.
func (e *exports) find(ctx context.Context, name string) (selection, error) {
	waiting := e.cluster.View().Serving()
	for _, sel := range readings(name) {
		if sel.Name == "" || !e.exported(sel.Name) {
			continue
		}
		v, err := e.host.Lookup(ctx, sel.Name, sel.Tag, sel.SnapID)
		if err == nil {
			sel.vdi = v
			return sel, nil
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
