package node

import (
	"context"
	"fmt"

	"sheepdog/nbd"
	"sheepdog/sheep"
	"sheepdog/sheep/front/vhostuser"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/sheep/volume/inode"
)

// A vhostExport is the head of a name as a vhostuser.Export.
type vhostExport struct {
	exports *exports
	name    string
}

func (e vhostExport) Name() string { return e.name }

// Size takes the head from this node's table, because a lookup would cost each idle guest a
// round through the cluster log every second.
func (e vhostExport) Size(ctx context.Context) (uint64, error) {
	for _, v := range e.exports.cluster.VDIsNamed(e.name) {
		if !v.Snapshot && !v.Deleted {
			h, err := inode.ReadHeader(ctx, e.exports.host, v)
			return h.Size, err
		}
	}
	return 0, sheep.ErrNoVDI
}

func (e vhostExport) Open(ctx context.Context, client vhostuser.Client) (vhostuser.Device, error) {
	v, err := e.exports.host.Lookup(ctx, e.name, "", 0)
	if err != nil {
		return nil, fmt.Errorf("look up %s: %w", e.name, err)
	}
	present := func(uint64) context.Context { return client.Present }
	dev, err := e.exports.open(ctx, selection{Selection: blockdev.Selection{Name: e.name}, vdi: v},
		connection{sheep.Client{Kind: sheep.KindVhostUser, Addr: "unix"}, client.Conn, present, client.Left})
	if err != nil {
		return nil, err
	}
	return vhostDevice{dev}, nil
}

// A vhostDevice is a device as a vhostuser.Device.
type vhostDevice struct{ *device }

func (d vhostDevice) Zero(ctx context.Context, off, n uint64, mode vhostuser.ZeroMode) error {
	var bits nbd.ZeroMode
	if mode.Durable {
		bits |= nbd.ZeroFUA
	}
	if mode.KeepAllocated {
		bits |= nbd.ZeroNoHole
	}
	if mode.Discard {
		bits |= nbd.ZeroTrim
	}
	return d.device.Zero(ctx, off, n, bits)
}

func (d vhostDevice) Refresh(ctx context.Context) error { return d.disk.Refresh(ctx) }
