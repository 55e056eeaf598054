package strips

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/delta"
	"sheepdog/sheep/rpc/proto"
)

// Sizes in a strip, in bytes.
const (
	chunkSize = 256 << 10 // a repair handles so much at a time
	blockSize = 4 << 10   // a store's unit of holes and of checksums
)

// chunks yields offset and length of each chunk of a range.
func chunks(off, end, size uint32) iter.Seq2[uint32, int] {
	return func(yield func(uint32, int) bool) {
		for off < end && yield(off, int(min(size, end-off))) {
			off += size
		}
	}
}

// settle leaves the current strips at one version, without staged writes.
//
// It undoes no write. It covers each torn range with a newer write, and the strips apply
// both. A primary that dies here leaves only more staged writes for the next one.
func (p *peering) settle(ctx context.Context, current census) error {
	base, behind := patch{version: p.Version}, false
	for _, r := range current {
		base.strips |= 1 << r.Index
		behind = behind || r.Applied != p.Version
	}
	if behind {
		if err := p.confirm(ctx, p.ref, p.Version); err != nil {
			return err
		}
	}
	writes := current.undecided(p.Version)
	if len(writes) == 0 {
		return nil // the strips of absent nodes stay current
	}
	next, d := settleTerm(p.Promised).At(1), int(p.ref.Policy.Data)
	if p.census.mayUndoAnswered(writes, d, p.group.view.CrashedSince) {
		if err := p.service.Recovery.ReportLoss(ctx, p.ref.ID); err != nil {
			return err
		}
	}
	for _, patch := range resolve(base, writes, d) {
		sources := slices.DeleteFunc(slices.Clone(current), func(r report) bool { return patch.strips&(1<<r.Index) == 0 })
		read := p.readRequest(p.ref)
		read.Purpose, read.Version = p.purpose, patch.version
		for off, n := range chunks(patch.off, min(patch.end, p.ref.StoredSize()), chunkSize) {
			data, at := make([]byte, n*d), off*uint32(d)
			if err := p.decode(ctx, read, sources.nodes(len(p.Nodes)), data, at); err != nil {
				return err
			}
			for _, w := range delta.Sparse(data, at, blockSize*uint32(d)) {
				if err := p.stagePatch(ctx, next, &w); err != nil {
					return err
				}
				next.Seq++
			}
		}
	}
	return p.advance(ctx, next)
}

// stagePatch stages w at the current strips. A strip on a full disk falls behind, so that
// the object stays readable.
func (p *peering) stagePatch(ctx context.Context, v sheep.StripVersion, w *sheep.Write) error {
	req, r := p.request(proto.StripStage), p.group.newRound()
	defer r.release()
	req.Version = v
	err := p.scatter(ctx, r, req, w)
	if !errors.Is(err, sheep.ErrNoSpace) {
		return err
	}
	for _, c := range r.calls {
		if c.err != nil {
			p.Nodes[c.Index] = proto.NoNode
		}
	}
	if len(p.Present()) < int(p.ref.Policy.Data) {
		return err
	}
	return nil
}

// advance moves the strips of the map to version v, by an empty write. Every other strip
// is stale from then on.
func (p *peering) advance(ctx context.Context, v sheep.StripVersion) error {
	req := p.request(proto.StripStage)
	req.Version, req.Write.Durable = v, true
	if err := p.group.tell(ctx, p.Present(), req); err != nil {
		return err
	}
	return p.confirm(ctx, p.ref, v)
}

// rebuild gives a current strip to each of the holders that has none. No node of the map
// loses its strip by that.
func (p *peering) rebuild(ctx context.Context, holders []int) error {
	missing := without(holders, p.Nodes)
	if len(missing) == 0 {
		return nil
	}
	if err := p.service.rebuilds.Acquire(ctx, 1); err != nil {
		return context.Cause(ctx)
	}
	defer p.service.rebuilds.Release(1)
	req, r := p.rebuildRequest(), p.group.newRound()
	defer r.release()
	assigned := assign(p.Nodes, p.holders)
	for _, node := range missing {
		req.Index = uint8(slices.Index(assigned, node))
		r.add(node, req)
	}
	err := r.run(ctx)
	for _, c := range r.calls {
		if c.err == nil {
			p.Nodes[c.Index] = c.node
			p.Rebuilt |= 1 << c.Index
		}
	}
	return err
}

// rebuildRequest returns a StripRebuild without its index. The new strip of a preallocated object
// gets its space too.
func (p *peering) rebuildRequest() proto.StripRequest {
	req := p.request(proto.StripRebuild)
	req.Write.Data = p.Append(nil)
	req.Write.Allocate = slices.ContainsFunc(p.census, func(r report) bool { return r.Dense && slices.Contains(p.Nodes, r.node) })
	return req
}

// salvage repairs an object that has enough current strips only with the damaged ones. That
// works if their bad blocks are in different stripes. It reports whether it has worked.
func (p *peering) salvage(ctx context.Context) bool {
	current := p.census.current(p.Version, len(p.Nodes))
	p.Nodes = current.nodes(len(p.Nodes))
	if !p.Exists || p.readable(ctx, len(current)) != nil || p.settle(ctx, current) != nil {
		return false
	}
	req := p.rebuildRequest()
	for _, r := range current {
		if req.Index = r.Index; !r.Damaged {
			continue
		}
		if p.group.tell(ctx, []int{r.node}, req) != nil {
			return false
		}
		p.Rebuilt |= 1 << r.Index
	}
	return true
}

// checkParity reads all current strips, and takes a wrong one out of the map.
func (p *peering) checkParity(ctx context.Context) error {
	read := p.readRequest(p.ref)
	read.Purpose = p.purpose
	for off, n := range chunks(0, p.ref.StoredSize(), chunkSize) {
		read.Write.Off = off
		err := p.group.gather(ctx, read, p.Nodes, len(p.Present()), n, func(strips [][]byte) error {
			switch wrong, err := p.codec.Check(strips); {
			case wrong >= 0:
				p.service.Log.Warn("a strip contradicts the parity", "oid", p.ref.ID, "strip", wrong, "node", p.group.view.Nodes[p.Nodes[wrong]])
				p.Nodes[wrong] = proto.NoNode
			case err != nil:
				return p.unreadable(sheep.ErrIO, "its strips contradict each other, and the parity cannot tell which is wrong")
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("check parity: %w", err)
		}
	}
	return nil
}
