package export

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/fabric"
	"sheepdog/sheep/base/block"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/front/metrics"
	"sheepdog/sheep/front/nvmet"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/sheep/volume/inode"
)

var nvmeDoor = door{sheep.KindNVMe, metrics.NVMe}

// Directory lists no snapshots, because a host may connect to all that it finds.
func (s *subsystems) Directory(ctx context.Context) (d nvmet.Directory, err error) {
	if err := s.parts.Cluster.View().Serving(); err != nil {
		return d, err
	}
	for _, v := range s.list(s.cfg.Only) {
		if !v.Snapshot && s.sees(v.Name) {
			d.Names = append(d.Names, v.Name)
		}
	}
	d.Scope, d.Ports = s.terms.Tenant, s.cfg.Ports(ctx)
	return d, nil
}

func (s *subsystems) Open(ctx context.Context, name string, host block.Client) (nvmet.Namespace, error) {
	var readings []selection
	for _, sel := range blockdev.Selections(name) {
		if s.sees(sel.Name) {
			readings = append(readings, selection{Selection: sel, client: host.Name})
		}
	}
	sel, err := s.find(ctx, s.cfg.Only, name, readings...)
	if err != nil {
		return nil, err
	}
	view := s.parts.Cluster.View()
	if view.Level < cluster.LevelAttachments { // the log could not fence a path
		return nil, errors.New("NVMe works once all nodes run this release: see dog cluster info")
	}
	d, err := s.open(ctx, sel, nvmeDoor, host)
	if err != nil {
		return nil, err
	}
	h, err := inode.ReadHeader(ctx, s.host, d.disk.VDI())
	if err != nil {
		return nil, errors.Join(withErrno(err), d.Close())
	}
	n := &namespace{device: d, volumes: s.Volumes, sel: sel}
	n.info = nvmet.Info{UUID: uuidOf(view.Settings.Ctime, &h, sel.vdi.Snapshot), Size: d.disk.Size(), ReadOnly: sel.vdi.Snapshot}
	n.info.ID = 1 + binary.BigEndian.Uint32(n.info.UUID[:])%nvmet.MaxID
	if !sel.vdi.Snapshot {
		n.reserver = &reserver{device: d, key: fabric.ReservationKey(h.Disk(), sel.Name)}
		n.info.Reserver = n.reserver
	}
	return n, nil
}

// uuidOf derives the UUID of a volume or a snapshot in the cluster that was created at ctime. A
// volume keeps it for life. One of an earlier release has no id, and its name has to do.
func uuidOf(ctime uint64, h *proto.InodeHeader, snapshot bool) (uuid [16]byte) {
	what := fmt.Appendf(nil, "%d %d", ctime, h.Disk())
	if h.Disk() == 0 {
		what = fmt.Appendf(what, " %q", h.Name)
	}
	if snapshot {
		what = fmt.Appendf(what, " %d", h.SnapTime)
	}
	sum := sha256.Sum256(what)
	copy(uuid[:], sum[:])
	uuid[6], uuid[8] = uuid[6]&0x0f|0x80, uuid[8]&0x3f|0x80 // version 8 of RFC 9562
	return uuid
}

// A namespace is a volume that one controller has open. Its own device never claims the volume.
type namespace struct {
	*device
	volumes  *Volumes
	sel      selection
	info     nvmet.Info
	reserver *reserver // nil for a snapshot
}

func (n *namespace) Info() nvmet.Info { return n.info }

// Size refreshes the volume only if its header has changed, because that drops the cached map.
func (n *namespace) Size(ctx context.Context) (uint64, error) {
	h, err := inode.ReadHeader(ctx, n.volumes.host, n.disk.VDI())
	if err == nil && h.Name == n.name && h.Snapshot() == n.info.ReadOnly && h.Size == n.disk.Size() {
		return h.Size, nil
	}
	return n.device.Size(ctx)
}

// Claim opens the volume once more, so that the log takes the path for a connection that is newer
// than all claims so far. It starts over if another path claims in between.
func (n *namespace) Claim(ctx context.Context) (nvmet.Writer, error) {
	for {
		w, err := n.claim(ctx)
		if !errors.Is(err, sheep.ErrOvertaken) || ctx.Err() != nil {
			return w, err
		}
	}
}

func (n *namespace) claim(ctx context.Context) (nvmet.Writer, error) {
	if err := n.parts.Cluster.Sync(ctx); err != nil {
		return nil, elsewhere(err)
	}
	d, err := n.volumes.open(ctx, n.sel, nvmeDoor, n.client)
	if err != nil {
		return nil, err
	}
	if n.reserver != nil {
		d.claim = reservedClaim{d.claim, n.reserver}
		d.writer = d.writerFor(0)
	}
	if _, err = n.device.Size(ctx); err == nil { // fails if the name stands for another volume by now
		err = withErrno(d.session.Seize(ctx, d.writer.Caller(), d.writer.VDI().ID))
	}
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return pathWriter{d}, nil
}

// A pathWriter is a device that has seized its volume.
type pathWriter struct{ *device }

func (w pathWriter) Fenced() bool { return w.session.Overtaken() }
