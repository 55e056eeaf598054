package gateway

import (
	"context"

	"sheepdog/sheep"
)

// holdersMayCopy reports whether w is a copy-on-write that the holders may carry out on their
// own disks. That bypasses the order at the source's owner, so the source must be a snapshot.
// A write without data asks for space of its own, which a shared extent is not.
func (g *Gateway) holdersMayCopy(ref sheep.Ref, w *sheep.Write) bool {
	if w.From == nil || len(w.Data) == 0 || w.Len() == ref.Size || w.From.ID.Kind() != sheep.KindData {
		return false
	}
	source, known := g.cluster.VDI(w.From.ID.VDI())
	return known && source.Snapshot
}

// resolveCopy turns a copy-on-write into a plain creation. It returns other writes as they are.
func (g *Gateway) resolveCopy(ctx context.Context, ref sheep.Ref, w *sheep.Write) (*sheep.Write, error) {
	if w.From == nil {
		return w, nil
	}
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
