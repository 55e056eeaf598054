package gateway

import (
	"bytes"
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
	dense, err := g.wantsAllSpace(ctx, ref, w)
	if err != nil {
		return err
	}
	return g.copyThrough(ctx, g.below, ref, w, dense)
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

// wantsAllSpace reports whether the zeroes of a copy must have their space. A client that sends no
// data asks for that. A copy that only ends the sharing of an object keeps what the source has reserved.
func (g *Gateway) wantsAllSpace(ctx context.Context, ref sheep.Ref, w *sheep.Write) (bool, error) {
	if w.Len() > 0 || !w.Enter {
		return w.Len() == 0, nil
	}
	source := *w.From
	source.Caller = ref.Caller
	return g.direct.Dense(ctx, source)
}

// copyPiece bounds the bytes of one read and one write of copyThrough. An object may be
// larger than any message.
const copyPiece = 1 << sheep.DefaultBlockShift

// copyThrough carries out the copy-on-write w as a plain creation, and as further writes if
// the object has several pieces. A failure may leave a part of the object. No map names that
// part, and the next creation replaces it.
//
// A creation leaves holes in place of zeroes. So a dense copy is created empty, and then written.
func (g *Gateway) copyThrough(ctx context.Context, to sheep.Objects, ref sheep.Ref, w *sheep.Write, dense bool) error {
	if w.Off == 0 && w.Len() == ref.Size {
		return to.Write(ctx, ref, &sheep.Write{Data: w.Data, Zero: w.Zero, Create: true, Durable: w.Durable})
	}
	source := *w.From
	source.Caller = ref.Caller
	buf := make([]byte, min(ref.Size, copyPiece))
	for off := uint32(0); off < ref.Size; off += copyPiece {
		p := buf[:min(ref.Size-off, copyPiece)]
		if err := g.Read(ctx, source, p, off); err != nil {
			return err
		}
		overlay(p, off, w)
		switch {
		case off == 0 && dense:
			if err := to.Write(ctx, ref, &sheep.Write{Create: true, Durable: true}); err != nil {
				return err
			}
		case off > 0 && !dense && bytes.Count(p, []byte{0}) == len(p):
			continue
		}
		if err := to.Write(ctx, ref, &sheep.Write{Off: off, Data: p, Create: off == 0 && !dense, Durable: true}); err != nil {
			return err
		}
	}
	return nil
}

// overlay applies w to p, which holds the object's bytes from off.
func overlay(p []byte, off uint32, w *sheep.Write) {
	from, to := max(off, w.Off), min(off+uint32(len(p)), w.Off+w.Len())
	switch {
	case from >= to:
	case w.Zero != 0:
		clear(p[from-off : to-off])
	default:
		copy(p[from-off:], w.Data[from-w.Off:])
	}
}
