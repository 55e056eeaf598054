package strips

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/delta"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store"
)

// rebuild replaces this node's strip by one that it makes from the map in the request.
func (s *Service) rebuild(ctx context.Context, req *proto.StripRequest) error {
	ref := req.Ref
	g, err := s.groupOf(ctx, ref)
	if err != nil {
		return err
	}
	m, err := proto.DecodeStripMap(req.Write.Data, ref.Policy.Width(), len(g.members))
	if err = errors.Join(err, m.Result.Err()); err != nil {
		return err
	}
	o, err := g.object(ref, m)
	if err != nil {
		return err
	}
	strip := store.Copy{
		ID: ref.ID, Size: ref.StoredSize(), Epoch: ref.Epoch,
		Strip: &sheep.StripLabel{Index: req.Index, Applied: m.Version}, LowPriority: req.Purpose == proto.ForHeal,
		Dense: req.Write.Allocate,
	}
	var fetched uint64
	err = s.Recovery.Replace(ref, func() error {
		return s.Store.Install(ctx, strip, func(w io.WriterAt) (err error) {
			if fetched, err = s.fill(ctx, o, req, w); err != nil {
				return err
			}
			return s.promised(ctx, req)
		})
	})
	if errors.Is(err, store.ErrSuperseded) {
		return errFenced
	}
	if err == nil {
		s.Recovery.NoteRebuilt(fetched)
	}
	return s.classify(req, err)
}

// fill writes the strip that req names into w. It takes from this node's old strip what has not
// changed since, and returns the length of the rest.
func (s *Service) fill(ctx context.Context, o *Object, req *proto.StripRequest, w io.WriterAt) (fetched uint64, err error) {
	id, size := req.Ref.ID, req.Ref.StoredSize()
	old, changed := s.changes(ctx, o, req)
	restore := func(r delta.Range) error {
		fetched += uint64(r.End - r.Off)
		return o.restore(ctx, req, r, w)
	}
	var buf []byte
	var done uint32
	for _, r := range append(changed.Ranges(size), delta.Range{Off: size, End: size}) {
		for off, n := range chunks(done, r.Off, chunkSize) {
			buf = slices.Grow(buf[:0], n)[:n]
			if label, unreadable := s.Store.ReadStrip(id, size, old.Applied, buf, off); unreadable != nil || label != old {
				err = restore(delta.Range{Off: off, End: off + uint32(n)})
			} else {
				_, err = w.WriteAt(buf, int64(off))
			}
			if err != nil {
				return 0, err
			}
		}
		if err := restore(r); err != nil {
			return 0, err
		}
		done = r.End
	}
	return fetched, nil
}

// changes returns the label of this node's old strip, and the chunks in which the strip of req may
// differ from it. A write has the same range in all strips, so each current one knows a superset.
func (s *Service) changes(ctx context.Context, o *Object, req *proto.StripRequest) (old sheep.StripLabel, changed delta.Chunks) {
	state := s.state(req.Ref.ID)
	old, changed = state.StripLabel, delta.All
	stale := old.Applied != sheep.StripVersion{} && o.Version.After(old.Applied) && !old.Void.After(old.Applied)
	if !stale || state.Bad || state.Damaged || old.Index != req.Index || o.group.view.Level < cluster.LevelBlocks {
		return old, delta.All
	}
	query := proto.StripRequest{Verb: proto.StripChanges, Purpose: req.Purpose, Ref: req.Ref, Version: old.Applied}
	supersets, err := ask(ctx, o.group, without(o.Present(), []int{o.group.view.Self}), query, 8, decodeChunks)
	if err != nil {
		return old, delta.All
	}
	for _, superset := range supersets {
		changed &= superset
	}
	return old, changed
}

func decodeChunks(b []byte) (delta.Chunks, error) {
	if len(b) != 8 {
		return delta.All, proto.ErrMalformed
	}
	return delta.Chunks(binary.LittleEndian.Uint64(b)), nil
}

// restore writes a range of the strip that req names into w. It copies the strip if a former holder
// still has it, and otherwise computes it.
func (o *Object) restore(ctx context.Context, req *proto.StripRequest, r delta.Range, w io.WriterAt) error {
	index, nodes, need := int(req.Index), o.Nodes, int(req.Ref.Policy.Data)
	size := uint32(chunkSize)
	switch from := o.Nodes[index]; from {
	case proto.NoNode:
	case o.group.view.Self:
		size = blockSize // a salvage: the other strips have bad blocks too
	default:
		nodes, need = noNodes(len(nodes)), 1
		nodes[index] = from
	}
	read := o.readRequest(req.Ref)
	read.Purpose, read.Sparse = req.Purpose, true
	for off, n := range chunks(r.Off, r.End, size) {
		read.Write.Off = off
		err := o.group.gather(ctx, read, nodes, need, n, func(strips [][]byte) (err error) {
			if strips[index] == nil {
				err = o.codec.Restore(strips, index)
			}
			if err == nil {
				_, err = w.WriteAt(strips[index], int64(off))
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
