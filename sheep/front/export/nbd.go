package export

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"sheepdog/nbd"
	"sheepdog/sheep"
	"sheepdog/sheep/admin/tenancy"
	"sheepdog/sheep/base/block"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/front/metrics"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/sheep/volume/inode"
)

// NBD returns the volumes as an NBD server offers them: each by its name, and its snapshots as
// NAME@TAG and NAME:ID, read-only. A client names itself by NAME/client=ID.
func (v *Volumes) NBD(only Globs) nbd.Exports { return nbdExports{Volumes: v, only: only} }

type nbdExports struct {
	*Volumes
	only  Globs
	space tenancy.Space // has all names that the client gives and gets
}

// For implements nbd.CertifiedExports. It confines the certificate of a tenant to its name space.
func (e nbdExports) For(cert *x509.Certificate) (_ nbd.Exports, err error) {
	e.space, err = tenancy.SpaceOf(cert)
	return e, err
}

// List returns the volumes, each followed by its snapshots.
func (e nbdExports) List(ctx context.Context) ([]nbd.Export, error) {
	if err := e.parts.Cluster.View().Serving(); err != nil {
		return nil, withErrno(fmt.Errorf("list the volumes: %w", err))
	}
	vdis := slices.DeleteFunc(e.list(e.only), func(v sheep.VDI) bool { return !e.space.Has(v.Name) })
	list, indexes := make([]nbd.Export, len(vdis)), make([]int, len(vdis))
	for i := range indexes {
		indexes[i] = i
	}
	err := wait.Each(indexes, listWidth, func(i int) error {
		switch h, err := inode.ReadHeader(ctx, e.host, vdis[i]); {
		case err == nil && h.Name != "":
			name, _ := e.space.Short(exportName(vdis[i], h.Tag))
			list[i] = nbd.Export{Name: name, Description: describe(vdis[i], h)}
		case err != nil && !errors.Is(err, sheep.ErrNoObject):
			return fmt.Errorf("list volume %s: %w", vdis[i].Name, err)
		}
		return nil
	})
	return slices.DeleteFunc(list, func(e nbd.Export) bool { return e.Name == "" }), err // deleted meanwhile
}

// listWidth is how many inodes List reads at a time.
const listWidth = 16

// Stat says what a client would get, without opening anything.
func (e nbdExports) Stat(ctx context.Context, name string) (nbd.Info, error) {
	sel, err := e.resolve(ctx, name)
	if err != nil {
		return nbd.Info{}, err
	}
	h, err := inode.ReadHeader(ctx, e.host, sel.vdi)
	return nbdInfo(sel.vdi, h.Size), withErrno(err)
}

// Open opens the volume that name stands for.
func (e nbdExports) Open(ctx context.Context, name string, client block.Client) (block.Device, nbd.Info, error) {
	sel, err := e.resolve(ctx, name)
	if err != nil {
		return nil, nbd.Info{}, err
	}
	if sel.client == "" && sheep.ValidClientName(client.Name) {
		sel.client = client.Name
	}
	dev, err := e.open(ctx, sel, door{sheep.KindNBD, metrics.NBD}, client)
	if err != nil {
		return nil, nbd.Info{}, err
	}
	return dev, nbdInfo(sel.vdi, dev.disk.Size()), nil
}

// resolve returns what name stands for. A name with "@" or ":" has several readings.
func (e nbdExports) resolve(ctx context.Context, name string) (selection, error) {
	all := readings(name)
	for i := range all {
		all[i].Name = e.space.Full(all[i].Name) // not before: "acme/client=x" also reads as the volume "acme"
	}
	sel, err := e.find(ctx, e.only, name, all...)
	if errors.Is(err, sheep.ErrNoVDI) {
		hint := "nbdinfo --list shows all"
		if i := strings.LastIndex(name, clientMark); i > 0 && !sheep.ValidClientName(name[i+len(clientMark):]) {
			hint = "the name of a client has 1 to 64 letters, digits, dots, dashes and underscores"
		}
		err = fmt.Errorf("%w: no volume %q; %s", syscall.ENOENT, name, hint)
	}
	return sel, err
}

// preferredBlock is the size from which on a write does not cost a read.
const preferredBlock = 4096

// nbdInfo describes a volume of that size to clients.
func nbdInfo(v sheep.VDI, bytes uint64) nbd.Info {
	return nbd.Info{
		Size: bytes, ReadOnly: v.Snapshot, MultiConn: true, Preferred: preferredBlock, CheapExtents: true, Grows: true,
		Description: fmt.Sprintf("redundancy %v, objects of %d MiB", v.Policy, 1<<v.BlockShift>>20),
	}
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
