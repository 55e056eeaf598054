package strips

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// usualState is room for a StripState with some dozen staged writes, in bytes.
const usualState = 1 << 10

// A peering is the primary's work for one open.
type peering struct {
	*Object
	service *Service
	ref     sheep.Ref // without the generation: the term fences the primary's requests
	purpose proto.StripPurpose
	holders []int
	census  census
}

// open serves StripOpen. A strip that turns out to be bad ends a peering, and the next
// one does without it.
func (s *Service) open(ctx context.Context, req *proto.StripRequest, into []byte) ([]byte, error) {
	g, err := s.groupOf(ctx, req.Ref)
	if err != nil {
		return nil, err
	}
	ref := sheep.Ref{ID: req.Ref.ID, Policy: req.Ref.Policy, Size: req.Ref.Size}
	p := peering{service: s, ref: ref, purpose: req.Purpose, holders: g.holders(ref)}
	if int(req.Index) >= len(p.holders) || p.holders[0] != g.view.Self {
		return nil, fmt.Errorf("%w: this node is not the primary of object %v", sheep.ErrInvalid, ref.ID)
	}
	defer s.peerings.Lock(ref.ID)()
	for range ref.Policy.Parity + 2 {
		if p.Object, err = g.object(ref, proto.StripMap{Promised: s.newTerm(g.view.Epoch)}); err == nil {
			err = p.run(ctx, p.holders[req.Index])
		}
		if !errors.Is(err, sheep.ErrStaleCopy) {
			break
		}
	}
	if e, ok := errors.AsType[*unreadableError](err); ok {
		p.Result, p.Reason, err = proto.ResultOf(e.err), e.reason, nil
	}
	return p.Append(into[:0]), err
}

// newTerm returns the term that a peering has the nodes promise. The peering also owns
// the round before it: see settleTerm.
func (s *Service) newTerm(e sheep.Epoch) sheep.Term {
	return sheep.Term{Epoch: e, Round: s.round.Add(2)}
}

// settleTerm returns the term in which a peering settles undecided writes. A writer needs
// a term of its own, because former holders take part in this one.
func settleTerm(promised sheep.Term) sheep.Term {
	return sheep.Term{Epoch: promised.Epoch, Round: promised.Round - 1}
}

func (p *peering) run(ctx context.Context, opener int) error {
	if err := p.query(ctx); err != nil {
		return err
	}
	exists, trash := p.census.exists(p.ref.Policy.Parity)
	p.Exists, p.Version = exists, p.census.newest()
	current := p.census.sound().current(p.Version, p.ref.Policy.Width())
	p.Nodes = current.nodes(p.ref.Policy.Width())

	switch err := p.readable(ctx, len(current)); {
	case err != nil && p.purpose == proto.ForRemove:
		return nil
	case err != nil && p.purpose == proto.ForCreate:
		p.placeAnew()
		return nil
	case err != nil && p.salvage(ctx):
		return p.prepare(ctx, opener)
	case err != nil:
		return err
	case !exists:
		p.placeAnew()
		return p.drop(ctx, trash)
	}
	if err := p.settle(ctx, current); err != nil {
		return err
	}
	return p.prepare(ctx, opener)
}

// drop finishes a removal. Only the strips that took part in it go to the trash, because the
// others may have missed writes. They go last: they are the proof of the removal.
func (p *peering) drop(ctx context.Context, trash sheep.FamilyID) error {
	req := p.request(proto.StripDrop)
	req.Ref.Trash = 0
	if err := p.group.tell(ctx, p.census.where(func(r *report) bool { return r.Exists && r.Trash != trash }), req); err != nil {
		return err
	}
	req.Ref.Trash = trash
	return p.group.tell(ctx, p.census.where(func(r *report) bool { return r.Exists && r.Trash == trash }), req)
}

func (p *peering) request(verb proto.StripVerb) proto.StripRequest {
	return proto.StripRequest{Verb: verb, Purpose: p.purpose, Ref: p.ref, Term: p.Promised}
}

func (p *peering) placeAnew() {
	p.Exists, p.Nodes = false, assign(noNodes(len(p.Nodes)), p.holders)
}

// query takes the census. In a healed cluster the holders have all strips that count.
func (p *peering) query(ctx context.Context) error {
	view, nodes := p.group.view, p.holders
	if view.HealedEpoch != view.Epoch || len(nodes) < p.ref.Policy.Width() {
		nodes = p.group.stores(p.ref)
	}
	states, err := ask(ctx, p.group, nodes, p.request(proto.StripQuery), usualState, proto.DecodeStripState)
	if errors.Is(err, sheep.ErrBufferSmall) {
		states, err = ask(ctx, p.group, nodes, p.request(proto.StripQuery), proto.MaxStripState, proto.DecodeStripState)
	}
	if err != nil {
		return err
	}
	p.census = nil
	for k, state := range states {
		if state.Healed != view.HealedEpoch { // one of the two may know of purges that the other takes for removals
			return fmt.Errorf("object %v: %v is at another entry of the cluster log: %w", p.ref.ID, view.Nodes[nodes[k]], sheep.ErrStaleCopy)
		}
		if state.Promised != p.Promised {
			return p.service.outbid(state.Promised)
		}
		p.census = append(p.census, report{nodes[k], state})
	}
	if last := p.census.lastTerm(); last.Compare(settleTerm(p.Promised)) >= 0 {
		return p.service.outbid(last)
	}
	return nil
}

// outbid makes this node's next terms later than t. A cluster may restart in the same
// epoch, and the primary has forgotten its rounds then.
func (s *Service) outbid(t sheep.Term) error {
	for round := s.round.Load(); round < t.Round && !s.round.CompareAndSwap(round, t.Round); {
		round = s.round.Load()
	}
	return fmt.Errorf("%w: a strip has seen term %v", sheep.ErrStaleCopy, t.At(0))
}

// readable returns nil if the census has found the last version, and enough strips of it.
// A writer begins its term on all holders of its epoch. So one present holder of each
// epoch proves that there is no later term. But D strips settle writes without the holders
// that stand in for absent ones. If D holders are absent, only a current strip is a witness.
func (p *peering) readable(ctx context.Context, current int) error {
	view, d := p.group.view, int(p.ref.Policy.Data)
	var absent []string
	for e := max(view.HealedEpoch, view.ForcedEpoch, 1); e <= view.Epoch; e++ {
		holders, err := p.service.History.Holders(ctx, view, p.ref, e)
		if err != nil {
			return err
		}
		var names []string
		for _, n := range sheep.Missing(holders, view.Nodes) {
			names = append(names, n.AbsentFrom(view.Nodes))
		}
		if len(holders) >= d && len(names) == len(holders) && e >= p.Version.Term.Epoch {
			return p.unreadable(sheep.ErrAgain, "all its holders of epoch %d are absent (%s)", e, strings.Join(names, ", "))
		}
		witness := slices.ContainsFunc(p.Present(), func(i int) bool { return view.Nodes[i].In(holders) })
		if p.Exists && len(names) >= d && !witness && e >= p.Version.Term.Epoch {
			return p.unreadable(sheep.ErrAgain, "its absent holders of epoch %d may have newer strips (%s)", e, strings.Join(names, ", "))
		}
		if absent = append(absent, names...); len(holders) < d && e > view.ForcedEpoch {
			absent = append(absent, "the nodes that left before") // the cluster may have healed without them
		}
	}
	slices.Sort(absent)
	switch {
	case !p.Exists || current >= d:
		return nil
	case len(absent) > 0:
		return p.unreadable(sheep.ErrAgain, "it needs %d current strips and has %d; start %s", d, current, strings.Join(slices.Compact(absent), " or "))
	}
	return p.unreadable(sheep.ErrIO, "it needs %d current strips, and %d are left", d, current)
}

func (p *peering) unreadable(err error, format string, args ...any) error {
	return &unreadableError{fmt.Sprintf("object %v: ", p.ref.ID) + fmt.Sprintf(format, args...), err}
}

// prepare does what the purpose needs of a settled object.
func (p *peering) prepare(ctx context.Context, opener int) (err error) {
	switch p.purpose {
	case proto.ForWrite, proto.ForCreate:
		if err := p.rebuild(ctx, p.holders); err != nil {
			return err
		}
		p.Nodes = assign(p.Nodes, p.holders)
		return p.advance(ctx, p.Promised.At(1))
	case proto.ForRemove:
		spare := without(p.census.where(func(r *report) bool { return r.Exists }), p.Nodes)
		return p.group.tell(ctx, spare, p.request(proto.StripDiscard))
	case proto.ForCheck:
		if err = p.checkParity(ctx); err == nil {
			err = p.rebuild(ctx, p.holders)
		}
	case proto.ForHeal:
		err = p.rebuild(ctx, []int{opener})
	}
	unaware := without(p.census[:len(p.holders)].where(func(r *report) bool { return r.UpToDate }), p.Nodes)
	return sheep.Worse(err, p.group.tell(ctx, unaware, p.request(proto.StripOutdate)))
}
