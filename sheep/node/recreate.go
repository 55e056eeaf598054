package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"sheepdog/sheep"
)

// lossTimeout is how long a read must wait before its object counts as lost.
const lossTimeout = 3 * time.Second

// recreate replaces a lost object by a copy of from, or by zeroes if from is 0. It refuses
// metadata and readable objects.
func (n *node) recreate(ctx context.Context, id, from sheep.ObjectID) error {
	if k := id.Kind(); k != sheep.KindData && k != sheep.KindVMState {
		return fmt.Errorf("give up object %v: %w: it is metadata", id, sheep.ErrInvalid)
	}
	ref, ok := n.cluster.Ref(id)
	if !ok {
		return fmt.Errorf("give up object %v: %w", id, sheep.ErrNoVDI)
	}
	why := n.readable(ctx, ref)
	if why == nil {
		return fmt.Errorf("give up object %v: %w: it can be read", id, sheep.ErrInvalid)
	}
	w := sheep.Write{Create: true, Durable: true}
	if from != 0 {
		source := ref
		source.ID = from
		w.Data = make([]byte, ref.Size)
		if err := n.gateway.Read(ctx, source, w.Data, 0); err != nil {
			return fmt.Errorf("give up object %v: %w", id, err)
		}
	}
	if err := n.gateway.Recreate(ctx, ref, &w); err != nil {
		return err
	}
	n.log.Warn("an administrator has accepted the loss of an object, which has been made anew", "oid", id, "vdi", id.VDI(),
		"source_oid", from, "err", why)
	return nil
}

// readable returns the error of a trial read. It returns nil if ctx ends, so that a
// cancelled command destroys nothing.
func (n *node) readable(ctx context.Context, ref sheep.Ref) error {
	soon, cancel := context.WithTimeoutCause(ctx, lossTimeout, fmt.Errorf("%w: it cannot be read in %v", sheep.ErrIO, lossTimeout))
	defer cancel()
	err := n.gateway.Read(soon, ref, make([]byte, 512), 0)
	if ctx.Err() != nil {
		return nil // nobody wants to know any more
	}
	if err != nil && errors.Is(err, sheep.ErrNetwork) {
		err = fmt.Errorf("%w: %w", sheep.ErrIO, err)
	}
	return err
}
