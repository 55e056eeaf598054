package cluster

import (
	"context"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/cluster/internal/state"
)

// Owners is the part of a Cluster that says which gateway may write a VDI.
type Owners struct {
	*core
	advanced wait.Event // an owner has changed
}

// Owner returns the ownership of a VDI, or false if it has no owner. It does not allocate.
// The result may be ahead of the view and of the node's hooks, so it is no permission to
// write.
func (p *Owners) Owner(id sheep.VDIID) (Ownership, bool) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.state.Owner(id)
}

// WaitOwner calls ok with the current ownership of a VDI and with later ones. It returns
// the first that ok accepts. The zero Ownership means no owner. It may skip ownerships,
// and fails if ctx or the membership ends first.
func (p *Owners) WaitOwner(ctx context.Context, id sheep.VDIID, ok func(Ownership) bool) (Ownership, error) {
	for {
		advanced := p.advanced.Next()
		o, _ := p.Owner(id)
		if ok(o) {
			return o, nil
		}
		if err := p.proposals.stopReason(); err != nil {
			return o, err
		}
		select {
		case <-advanced:
		case <-ctx.Done():
			return o, context.Cause(ctx)
		}
	}
}

// Own asks for the ownership of a VDI and returns the log's decision. The owner may be
// another node, and the ownership may still be Draining.
func (p *Owners) Own(ctx context.Context, vid sheep.VDIID) (Ownership, error) {
	out, err := p.propose(ctx, state.OwnMsg{VDI: vid})
	if err != nil {
		return Ownership{}, fmt.Errorf("own VDI %v: %w", vid, err)
	}
	return out.ownership, nil
}

// HandOver gives a VDI to another member. This node must then drain the VDI and call
// Drained. The error is sheep.ErrStaleOwner unless this node owns the VDI with generation
// gen.
func (p *Owners) HandOver(ctx context.Context, vid sheep.VDIID, gen sheep.Generation, to sheep.Incarnation) error {
	return p.command(ctx, fmt.Sprintf("hand VDI %v over", vid), state.HandOverMsg{VDI: vid, Generation: gen, To: to})
}

// Drained records that this node has finished and flushed all requests of its former
// generation gen. The next owner may then write. The error is sheep.ErrStaleOwner if no
// owner waits for that generation.
func (p *Owners) Drained(ctx context.Context, vid sheep.VDIID, gen sheep.Generation) error {
	return p.command(ctx, fmt.Sprintf("drain VDI %v", vid), state.DrainedMsg{VDI: vid, Generation: gen})
}

// Undrain calls off this node's drain of generation gen, and so makes it the owner with that
// generation again. The error is sheep.ErrStaleOwner unless the drain is Optional. The caller must
// not call Drained for a drain that it has called off.
func (p *Owners) Undrain(ctx context.Context, vid sheep.VDIID, gen sheep.Generation) error {
	return p.command(ctx, fmt.Sprintf("call off the drain of VDI %v", vid), state.UndrainMsg{VDI: vid, Generation: gen})
}

// Disown gives up a VDI that this node owns with generation gen. The caller must have
// drained and flushed it.
func (p *Owners) Disown(ctx context.Context, vid sheep.VDIID, gen sheep.Generation) error {
	return p.command(ctx, fmt.Sprintf("disown VDI %v", vid), state.DisownMsg{VDI: vid, Generation: gen})
}
