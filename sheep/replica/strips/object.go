package strips

import (
	"context"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/erasure"
	"sheepdog/sheep/rpc/proto"
)

// An Object is an open erasure-coded object. Its methods may run at the same time, and
// take offsets and lengths of whole stripes. They fail with sheep.ErrStaleCopy when a
// later open has made the map useless. The caller then opens the object again.
type Object struct {
	proto.StripMap
	group *Group
	codec *erasure.Codec
}

// Open has the primary peer the strips of an object. An object that does not exist is no
// error: Exists is false then. If too few current strips are present, the error is
// sheep.ErrAgain while absent nodes may have more, and sheep.ErrIO otherwise.
func (g *Group) Open(ctx context.Context, ref sheep.Ref, purpose proto.StripPurpose) (*Object, error) {
	m, err := g.askPrimary(ctx, ref, purpose)
	if err != nil {
		return nil, err
	}
	if err := m.Result.Err(); err != nil {
		return nil, &unreadableError{m.Reason, err}
	}
	return g.object(ref, m)
}

// Unreadable reports whether the primary answers that too few current strips are present.
func (g *Group) Unreadable(ctx context.Context, ref sheep.Ref) bool {
	m, err := g.askPrimary(ctx, ref, proto.ForRead)
	return err == nil && m.Result != proto.ResultSuccess
}

func (g *Group) askPrimary(ctx context.Context, ref sheep.Ref, purpose proto.StripPurpose) (proto.StripMap, error) {
	holders := g.holders(ref)
	if len(holders) == 0 {
		return proto.StripMap{}, fmt.Errorf("object %v: no node stores data in epoch %d: %w", ref.ID, g.view.Epoch, sheep.ErrHalt)
	}
	req := proto.StripRequest{Verb: proto.StripOpen, Purpose: purpose, Ref: ref}
	req.Index = uint8(max(slices.Index(holders, g.view.Self), 0))
	maps, err := ask(ctx, g, holders[:1], req, proto.MaxStripMap, func(b []byte) (proto.StripMap, error) {
		return proto.DecodeStripMap(b, ref.Policy.Width(), len(g.members))
	})
	return maps[0], err
}

// An unreadableError is the primary's finding about an object. Its reason crosses the wire.
type unreadableError struct {
	reason string
	err    error
}

func (e *unreadableError) Error() string { return e.reason + ": " + e.err.Error() }
func (e *unreadableError) Unwrap() error { return e.err }

func (g *Group) object(ref sheep.Ref, m proto.StripMap) (*Object, error) {
	codec, err := g.codec(ref.Policy)
	return &Object{StripMap: m, group: g, codec: codec}, err
}

// Present returns the nodes that have a strip, by their places in View.Nodes.
func (o *Object) Present() []int { return present(o.Nodes) }

func present(nodes []int) []int {
	return slices.DeleteFunc(slices.Clone(nodes), func(node int) bool { return node == proto.NoNode })
}

// Writable reports whether the open has begun a term for the caller's writes.
func (o *Object) Writable() bool { return o.Version.Term == o.Promised }

// Reusable reports whether later reads may use the map. A writer begins its term on the
// holders only. So every read must need a holder, or it could miss that term.
func (o *Object) Reusable(ref sheep.Ref) bool {
	return o.Exists && len(without(o.Present(), o.group.holders(ref))) < int(ref.Policy.Data)
}

// without returns the nodes that are not among others.
func without(nodes, others []int) []int {
	return slices.DeleteFunc(slices.Clone(nodes), func(node int) bool { return slices.Contains(others, node) })
}

// Stage logs w at every strip, as write number seq of the term. The object must be open
// for writing. The first number follows Version.Seq, and of two overlapping writes the
// higher number wins. Each strip's share of the data is at most sheep.MaxStaged bytes.
func (o *Object) Stage(ctx context.Context, ref sheep.Ref, seq uint32, w *sheep.Write) error {
	r := o.group.newRound()
	defer r.release()
	return o.scatter(ctx, r, proto.StripRequest{Verb: proto.StripStage, Ref: ref, Version: o.Promised.At(seq)}, w)
}

// Create makes an object that did not exist at the open, durably. The object is then
// open for writing. No other method may run meanwhile.
//
// The strips count only once they are confirmed. The next peering can therefore tell
// half a creation, which it removes, from an object that has lost strips.
func (o *Object) Create(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	r := o.group.newRound()
	defer r.release()
	if err := o.scatter(ctx, r, proto.StripRequest{Verb: proto.StripCreate, Ref: ref}, w); err != nil {
		return err
	}
	return o.confirm(ctx, ref, o.Promised.At(1))
}

// scatter encodes w and sends each node its strip of it. The answers stay in r.
func (o *Object) scatter(ctx context.Context, r *round, req proto.StripRequest, w *sheep.Write) error {
	strips := r.strips[:len(o.Nodes)]
	if len(w.Data) > 0 {
		n := o.codec.StripSize(len(w.Data))
		buf := r.buffers.Get(n * len(strips))
		defer r.buffers.Put(buf)
		for i := range strips {
			strips[i] = buf.B[i*n : (i+1)*n]
		}
		if err := o.codec.Encode(strips, w.Data); err != nil {
			return err
		}
	}
	d := uint32(req.Ref.Policy.Data)
	req.Term = o.Promised
	req.Write = sheep.Write{Off: w.Off / d, Zero: w.Zero / d, Durable: w.Durable} // zeroes have zero parity
	for i, node := range o.Nodes {
		if node != proto.NoNode {
			req.Index, req.Write.Data = uint8(i), strips[i]
			r.add(node, req)
		}
	}
	return r.run(ctx)
}

// confirm has every strip apply the writes up to v, which all of them have durably.
func (o *Object) confirm(ctx context.Context, ref sheep.Ref, v sheep.StripVersion) error {
	err := o.group.tell(ctx, o.Present(), proto.StripRequest{Verb: proto.StripConfirm, Ref: ref, Term: o.Promised, Version: v})
	if err == nil {
		o.Version, o.Exists = v, true
	}
	return err
}

// Void records at every strip that the object is being removed into the trash ref.Trash.
// If the caller dies while it removes the strips, the next peering finishes the work.
func (o *Object) Void(ctx context.Context, ref sheep.Ref) error {
	return o.group.tell(ctx, o.Present(), proto.StripRequest{Verb: proto.StripVoid, Ref: ref, Term: o.Promised})
}

// A Progress says that every strip of an object has staged all writes up to number Seq.
type Progress struct {
	Object *Object
	Ref    sheep.Ref
	Seq    uint32
}

// Checkpoint makes staged writes durable everywhere, and then has the nodes apply them.
// The objects were opened in the epoch of g. It costs two requests for each node, however
// many objects there are. After an error the writes stay staged until the next peering.
func (g *Group) Checkpoint(ctx context.Context, all []Progress) error {
	lists := make(map[int][]byte)
	for _, p := range all {
		for _, node := range p.Object.Present() {
			lists[node] = proto.AppendStableVersion(lists[node], sheep.StableVersion{ID: p.Ref.ID, Version: p.Object.Promised.At(p.Seq)})
		}
	}
	if len(all) == 0 {
		return nil
	}
	r := g.newRound()
	defer r.release()
	for node, list := range lists {
		r.add(node, proto.StripRequest{Verb: proto.StripApply, Ref: all[0].Ref, Write: sheep.Write{Data: list}})
	}
	if err := g.tell(ctx, r.nodes, proto.StripRequest{Verb: proto.StripSync, Ref: all[0].Ref}); err != nil {
		return err
	}
	return r.run(ctx)
}
