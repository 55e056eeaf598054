package remote

import (
	"context"
	"errors"
	"maps"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// Attachments returns who has the disks. The result has an entry for each of the names, even
// if there is nothing to say. In a cluster without locks every disk is shared.
//
// A daemon of C Sheepdog or of an earlier release knows no attachments: then the error is
// sheep.ErrNotSupported.
func (c *Cluster) Attachments(ctx context.Context, names ...string) (report.Attachments, error) {
	reported, err := Report[report.Attachments](ctx, c, "")
	if errors.Is(err, sheep.ErrInvalid) || errors.Is(err, sheep.ErrNotSupported) {
		return nil, sheep.ErrNotSupported
	}
	if err != nil {
		return nil, err
	}
	info, err := c.Info(ctx, "")
	if err != nil {
		return nil, err
	}
	all := make(report.Attachments)
	for _, name := range slices.AppendSeq(slices.Clone(names), maps.Keys(reported)) {
		a := reported[name]
		a.Shared = a.Shared || info.Flags&proto.ClusterLock == 0
		all[name] = a
	}
	return all, nil
}
