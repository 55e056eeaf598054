package export

import (
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/base/block"
	"sheepdog/sheep/front/metrics"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/sheep/volume/inode"
)

// A vhostExport is the head of a name as a vhostuser.Export.
type vhostExport struct {
	volumes *Volumes
	name    string
}

func (e vhostExport) Name() string { return e.name }

// Size takes the head from this node's table, because a lookup would cost each idle guest a
// round through the cluster log every second.
func (e vhostExport) Size(ctx context.Context) (uint64, error) {
	for _, v := range e.volumes.parts.Cluster.VDITable().VDIsNamed(e.name) {
		if !v.Snapshot && !v.Deleted {
			h, err := inode.ReadHeader(ctx, e.volumes.host, v)
			return h.Size, err
		}
	}
	return 0, sheep.ErrNoVDI
}

func (e vhostExport) Open(ctx context.Context, client block.Client) (block.Device, error) {
	sel, err := e.volumes.find(ctx, nil, e.name, selection{Selection: blockdev.Selection{Name: e.name}})
	if err != nil {
		return nil, err
	}
	dev, err := e.volumes.open(ctx, sel, door{sheep.KindVhostUser, metrics.Vhost}, client)
	if err != nil {
		return nil, err
	}
	return dev, nil
}
