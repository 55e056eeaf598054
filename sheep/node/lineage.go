package node

import (
	"context"
	"errors"
	"fmt"

	"sheepdog/sheep/cluster"
)

// readLineage returns the store's lineage. A damaged one counts as none: the other nodes then
// take the store for one that was set back, and refill it.
func (n *node) readLineage() (lineage cluster.Lineage) {
	b, err := n.store.Lineage()
	if err == nil && b != nil {
		lineage, err = cluster.DecodeLineage(b)
	}
	if err != nil {
		n.log.Warn("the store cannot prove that it was not set back", "err", err)
	}
	return lineage
}

// witnessConfig lets the cluster keep its lineage in the store. A store without syncs keeps none,
// because every power cut sets it back.
func (n *node) witnessConfig() cluster.WitnessConfig {
	if n.cfg.Store.NoSync {
		return cluster.WitnessConfig{}
	}
	return cluster.WitnessConfig{Save: n.store.SetLineage, Changes: n.store.Changes}
}

// markLast tells the other nodes the last position of this store.
func (n *node) markLast(ctx context.Context) {
	if err := n.cluster.Witness().Mark(ctx); err != nil {
		n.log.Debug("the other nodes do not learn of the last writes to this store", "err", err)
	}
}

// saveLineage keeps the last marks of the other nodes.
func (n *node) saveLineage() {
	if err := n.cluster.Witness().Save(); err != nil {
		n.log.Warn("this node may not notice if another store is set back", "err", err)
	}
}

// forked returns the address of a node on the other side of a fork, or "".
func (n *node) forked() string {
	if other, ok := n.cluster.Witness().Fork(); ok {
		return other.String()
	}
	return ""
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
