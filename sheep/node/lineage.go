package node

import (
	"context"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/report"
)

// changes implements cluster.Config.Changes. A store without syncs keeps no lineage, because every
// power cut sets it back.
func (n *node) changes() func() uint64 {
	if n.cfg.Store.NoSync {
		return nil
	}
	return n.store.Changes
}

// markLast tells the other nodes the last position of this store.
func (n *node) markLast(ctx context.Context) {
	if err := n.cluster.Witness().Mark(ctx); err != nil {
		n.log.Debug("the other nodes do not learn of the last writes to this store", "err", err)
	}
}

func (n *node) fork(context.Context, sheep.VDIID) (f report.Fork, _ error) {
	if other, ok := n.cluster.Witness().Fork(); ok {
		f.Node = other.String()
	}
	return f, nil
}

// renewIfSetBack makes the store a new one if the membership has ended for that reason. It
// returns the error that Run goes on with.
func (n *node) renewIfSetBack(reason error) error {
	if !errors.Is(reason, cluster.ErrSetBack) {
		return reason
	}
	n.log.Error("the store counts as a new one from now on, and the cluster refills it", "err", reason)
	if err := n.store.Renew(); err != nil {
		return fmt.Errorf("%w: %w", reason, err)
	}
	return fmt.Errorf("%w: %w", cluster.ErrRejoin, cluster.ErrSetBack)
}
