package gateway

import (
	"context"
	"errors"

	"sheepdog/sheep"
)

// copyOnWrite creates an object from w.From, with w laid over it.
func (g *Gateway) copyOnWrite(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	if g.holdersMayCopy(ref, w) {
		if err := g.below.Write(ctx, ref, w); !errors.Is(err, sheep.ErrNotSupported) {
			return err
		}
	}
	w, err := g.resolveCopy(ctx, ref, w)
	if err != nil {
		return err
	}
	return g.below.Write(ctx, ref, w)
}

// holdersMayCopy reports whether the holders may carry out the copy-on-write w on their own
// disks. That bypasses the order at the source's owner, so the source must be a snapshot.
// A write without data asks for space of its own, which a shared extent is not.
func (g *Gateway) holdersMayCopy(ref sheep.Ref, w *sheep.Write) bool {
	if !w.Create || len(w.Data) == 0 || w.Len() == ref.Size || w.From.ID.Kind() != sheep.KindData {
		return false
	}
	source, known := g.cluster.VDI(w.From.ID.VDI())
	return known && source.Snapshot
}

// resolveCopy turns a copy-on-write into a plain creation.
func (g *Gateway) resolveCopy(ctx context.Context, ref sheep.Ref, w *sheep.Write) (*sheep.Write, error) {
	merged := sheep.Write{Data: w.Data, Create: true, Durable: w.Durable}
	if w.Off != 0 || w.Len() != ref.Size {
		merged.Data = make([]byte, ref.Size)
		source := *w.From
		source.Caller = ref.Caller
		if err := g.Read(ctx, source, merged.Data, 0); err != nil {
			return nil, err
		}
		if w.Zero != 0 {
			clear(merged.Data[w.Off : w.Off+w.Zero])
		} else {
			copy(merged.Data[w.Off:], w.Data)
		}
	} else if w.Zero != 0 {
		merged.Zero = w.Zero
	}
	return &merged, nil
}
