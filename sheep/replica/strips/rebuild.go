package strips

import (
	"context"
	"errors"
	"io"

	"sheepdog/sheep"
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
	err = s.Recovery.Replace(ref, func() error {
		return s.Store.Install(ctx, strip, func(w io.WriterAt) error {
			if err := o.restore(ctx, req, w); err != nil {
				return err
			}
			return s.promised(ctx, req)
		})
	})
	if errors.Is(err, store.ErrSuperseded) {
		return errFenced
	}
	if err == nil {
		s.Recovery.NoteRebuilt(ref)
	}
	return s.classify(req, err)
}

// restore writes the strip that req names into w. It copies the strip if a former holder
// still has it, and otherwise computes it.
func (o *Object) restore(ctx context.Context, req *proto.StripRequest, w io.WriterAt) error {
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
	read.Purpose = req.Purpose
	for off, n := range chunks(0, req.Ref.StoredSize(), size) {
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
