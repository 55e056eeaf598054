// Package export opens the volumes of the cluster for the front doors of one node.
//
// The doors know only their protocols and block.Device. This package decides which volume a
// name stands for and who the client is. It runs each change under the client's attachment,
// applies the I/O limit, and records the metrics.
//
// All connections to one volume share one blockdev.Disk, whichever door they have come through.
// So they see one map, and a flush on any of them covers the writes of all. Opening takes
// nothing from other clients; the first change does.
package export

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"path"
	"slices"
	"strings"

	"sheepdog/gateway"
	"sheepdog/sheep"
	"sheepdog/sheep/base/block"
	"sheepdog/sheep/base/inflight"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/access"
	"sheepdog/sheep/front/attachment"
	"sheepdog/sheep/front/metrics"
	"sheepdog/sheep/front/qos"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/sheep/volume/plans"
	"sheepdog/sheep/volume/vdi"
)

// Parts are the links of a node that Volumes use.
type Parts struct {
	Guard       *vdi.Guard
	Requests    inflight.Tracker // stands before Guard
	Operations  *plans.Operations
	Gateway     *gateway.Gateway
	Cluster     *cluster.Cluster
	Attachments *attachment.Host
	Limiter     *qos.Limiter
	Metrics     *metrics.Recorder // may be nil
	Log         *slog.Logger
}

// Volumes are the volumes of the cluster as one node exports them. They are safe for concurrent
// use.
type Volumes struct {
	parts  Parts
	host   *host
	shared blockdev.Shared[key, opener]
}

// New returns the volumes that the parts reach.
func New(parts Parts) *Volumes {
	v := &Volumes{parts: parts}
	v.host = &host{Guard: parts.Guard, parts: &v.parts}
	return v
}

// Host returns the request path of the volumes, for a program that opens them without a door.
func (v *Volumes) Host() blockdev.LocalHost { return v.host }

// Globs are patterns of the names that a door exports, as for path.Match. None means all.
type Globs []string

func (g Globs) match(name string) bool {
	return name != "" && (len(g) == 0 || slices.ContainsFunc(g, func(glob string) bool {
		ok, err := path.Match(glob, name)
		return ok && err == nil
	}))
}

// list returns the exported heads by name, each followed by its snapshots.
func (v *Volumes) list(only Globs) []sheep.VDI {
	vdis := slices.DeleteFunc(v.parts.Cluster.VDITable().VDIs(), func(v sheep.VDI) bool { return v.Deleted || !only.match(v.Name) })
	rank := func(v sheep.VDI) uint32 {
		if !v.Snapshot {
			return 0
		}
		return v.SnapID
	}
	slices.SortFunc(vdis, func(a, b sheep.VDI) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), cmp.Compare(rank(a), rank(b)))
	})
	return vdis
}

// A selection is the head or the snapshot that a client has asked for.
type selection struct {
	blockdev.Selection
	vdi    sheep.VDI
	client string // the name that the client has given itself, or empty
}

// find returns the first of the possible readings of name that exists. A volume that is not
// exported looks like a missing one: the error matches sheep.ErrNoVDI.
func (v *Volumes) find(ctx context.Context, only Globs, name string, readings ...selection) (selection, error) {
	waiting := v.parts.Cluster.View().Serving()
	for _, sel := range readings {
		if !only.match(sel.Name) {
			continue
		}
		var err error
		if sel.vdi, err = v.host.Lookup(ctx, sel.Name, sel.Tag, sel.SnapID); err == nil {
			return sel, nil
		}
		if !sheep.IsAny(err, sheep.ErrNoVDI, sheep.ErrNoTag) {
			return selection{}, withErrno(fmt.Errorf("look up %s: %w", name, err))
		}
	}
	// While the cluster waits, absent nodes may know the volume.
	return selection{}, withErrno(fmt.Errorf("look up %s: %w", name, cmp.Or(waiting, sheep.ErrNoVDI)))
}

// A key says which connections share a blockdev.Disk: those to the head of one name, whichever
// VDI that is, and those to one snapshot.
type key struct {
	name     string // of a head
	snapshot sheep.VDIID
}

// An opener is the blockdev.Session of an exported volume.
type opener struct {
	host *host
	sel  blockdev.Selection
	by   *sheep.Caller // the first connection
}

func (o opener) Open(ctx context.Context) (*blockdev.Disk, error) {
	return blockdev.Open(ctx, o.host, o.sel.Name, o.sel.Tag, o.sel.SnapID, blockdev.Config{Caller: o.by})
}

// A door is what attachments and metrics call a front door.
type door struct {
	kind     string
	frontend metrics.Frontend
}

// open opens sel, which find has just returned, for a client. The error matches EPERM if the
// client may not open the volume.
func (v *Volumes) open(ctx context.Context, sel selection, at door, c block.Client) (_ *device, err error) {
	d := &device{parts: &v.parts, name: sel.Name, frontend: at.frontend, client: c}
	d.caller = sheep.NewCaller(sheep.Client{Kind: at.kind, Addr: c.Addr})
	d.caller.WriteBack = true
	k := key{snapshot: sel.vdi.ID}
	if !sel.vdi.Snapshot {
		k = key{name: sel.Name}
		d.session = v.parts.Attachments.Open(sel.Name, attachment.Connection{
			Client: v.identify(ctx, d, sel.client), Addr: c.Addr, Socket: c.Conn, Birth: v.parts.Cluster.Index(), // the lookup has synced
			Barrier: c.Barrier, Confirm: func(ctx context.Context) error { return d.writer.Refresh(ctx) },
		})
		d.claim = d.session
		defer func() {
			if err != nil {
				_ = d.session.Close(ctx, false) // it has claimed nothing
			}
		}()
		if err := d.session.Admitted(); err != nil {
			return nil, withErrno(err)
		}
	}
	if d.disk, err = v.shared.Open(ctx, k, opener{v.host, sel.Selection, &d.caller}, blockdev.User{Caller: &d.caller}); err != nil {
		return nil, withErrno(err)
	}
	d.writer = d.writerFor(0)
	return d, nil
}

// identify returns the best identity that the connection of d offers. name may be empty.
func (v *Volumes) identify(ctx context.Context, d *device, name string) sheep.Initiator {
	from := d.caller.Client
	who := sheep.Initiator{Kind: from.Kind, Machine: access.MachineOf(from, v.parts.Cluster.Node()), Name: name}
	if name != "" {
		who.Process.Boot = attachment.BootOf(d.client.Conn) // the name passes from process to process
	} else {
		who.Process = v.parts.Attachments.ProcessOn(ctx, who.Machine, d.client.Conn)
	}
	return who
}
