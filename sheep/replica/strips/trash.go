package strips

import (
	"context"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/base/erasure"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store"
)

// maxParity is the most parity strips of any code. A parity strip does not depend on how
// many others there are, so the widest code decodes the strips of every narrower one.
const maxParity = 15

// ReadTrash fills p from offset off of an object in this node's trash. If the node has
// only a strip, it decodes the object, of size bytes, from the trashes of all nodes. The
// error is sheep.ErrNoObject if they have too few strips of the last version.
func (s *Service) ReadTrash(ctx context.Context, key store.TrashKey, size uint32, p []byte, off uint32) error {
	_, stripSize, err := s.Store.TrashedStrip(key)
	if errors.Is(err, sheep.ErrNoObject) {
		return s.Store.ReadTrash(key, p, off)
	}
	if err != nil {
		return err
	}
	ref := sheep.Ref{ID: key.ID, Size: size, Trash: key.Family}
	if ref.Policy, err = sheep.ParsePolicy(fmt.Sprintf("%d:%d", size/max(stripSize, 1), maxParity)); err != nil {
		return fmt.Errorf("object %v has %d bytes, and its strip in the trash has %d: %w", key.ID, size, stripSize, err)
	}
	o, err := s.Group(s.Cluster.View()).openTrashed(ctx, ref)
	if err != nil {
		return err
	}
	return erasure.ReadStripes(p, off, size, func(p []byte, off uint32) error {
		return o.decode(ctx, proto.StripRequest{Verb: proto.StripReadTrashed, Ref: ref}, o.Nodes, p, off)
	})
}

// openTrashed needs no primary, because strips in the trash never change.
func (g *Group) openTrashed(ctx context.Context, ref sheep.Ref) (*Object, error) {
	nodes := g.stores(ref)
	states, err := ask(ctx, g, nodes, proto.StripRequest{Verb: proto.StripQueryTrash, Ref: ref}, usualState, proto.DecodeStripState)
	if err != nil {
		return nil, err
	}
	var c census
	for k, state := range states {
		c = append(c, report{nodes[k], state})
	}
	c = c.current(c.newest(), ref.Policy.Width())
	if len(c) < int(ref.Policy.Data) {
		return nil, fmt.Errorf("object %v needs %d strips, and the trash has %d: %w", ref.ID, ref.Policy.Data, len(c), sheep.ErrNoObject)
	}
	return g.object(ref, proto.StripMap{Nodes: c.nodes(ref.Policy.Width())})
}

func (s *Service) queryTrash(req *proto.StripRequest, into []byte) ([]byte, error) {
	label, size, err := s.Store.TrashedStrip(trashKey(req.Ref))
	state := proto.StripState{Exists: err == nil, Bad: size != req.Ref.StoredSize(), StripLabel: label}
	return state.Append(into[:0]), nil
}

func trashKey(ref sheep.Ref) store.TrashKey { return store.TrashKey{Family: ref.Trash, ID: ref.ID} }
