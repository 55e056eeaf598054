package admin

import (
	"cmp"
	"context"

	"sheepdog/sheep/rpc/order"
)

// Rename gives a volume and its snapshots another name, in one step. The volume keeps its id, its
// labels, attributes, limits and blocklist, and the history of its backups. It may be repeated.
//
// The code is InUse if a client has the volume or has locked a snapshot. A client that has only
// read loses the volume. The VDIs get new numbers, and the volume then shares its objects with
// the old ones, as it does after a snapshot.
func (s Volumes) Rename(ctx context.Context, from, to string) (Volume, error) {
	if err := cmp.Or(CheckName(from), CheckName(to)); err != nil {
		return Volume{}, err
	}
	id, err := s.rc.Order(ctx, order.Order{Rename: &order.Rename{From: from, To: to}})
	if err != nil {
		return Volume{}, orderFailed(err, "Failed to rename %s", from)
	}
	return s.describe(ctx, id)
}
