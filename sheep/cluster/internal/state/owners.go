package state

import (
	"fmt"
	"slices"

	"sheepdog/sheep"
)

// The ownership of a VDI changes by these entries:
//
//   - OwnMsg gives a free VDI to the proposer, which may write at once.
//   - HandOverMsg and FreezeMsg name the next owner. If the VDI had an owner, it drains.
//   - DrainedMsg, or the leave of the previous owner, ends the drain. UndrainMsg calls it off.
//   - DisownMsg, the owner's leave and the end of a plan free the VDI.
//
// A VDI may get several new owners during one drain. None of them could write, so only the
// first previous owner has to drain. A generation is the index of an entry. It therefore
// needs no counter that would outlive the ownership.

// An Ownership says which gateway may write a VDI. The zero value is none.
type Ownership struct {
	Owner      sheep.Incarnation
	Node       sheep.Node
	Generation sheep.Generation // the index of the entry that granted it
	Draining   bool             // the previous owner has not drained yet: nobody may write
	Optional   bool             // the plan that asked for the drain has ended; see Undrain
	Plan       bool             // frozen for an open plan, whose executor is Owner
}

func (o Ownership) String() string {
	if o.Owner == 0 {
		return "none"
	}
	s := fmt.Sprintf("%x/%d", uint64(o.Owner), o.Generation)
	if o.Draining {
		s += " draining"
	}
	if o.Plan {
		s += " plan"
	}
	return s
}

// An owner is an Ownership with the previous owner, which must drain first.
type owner struct {
	Ownership
	prev    sheep.Incarnation // 0 if nobody has to drain
	prevGen sheep.Generation

	onlyPlans bool // nothing but plans has asked for the drain
}

// An OwnerChange says that the ownership of a VDI has changed.
type OwnerChange struct {
	VDI      sheep.VDIID
	Old, New Ownership
}

// An ownerTable holds the VDIs that have an owner.
type ownerTable map[sheep.VDIID]owner

// where returns the VDIs whose owners match, ascending. The order makes the effects
// equal on all members.
func (t ownerTable) where(match func(owner) bool) []sheep.VDIID {
	var vids []sheep.VDIID
	for vid, o := range t {
		if match(o) {
			vids = append(vids, vid)
		}
	}
	slices.Sort(vids)
	return vids
}

// frozen returns the VDIs that the open plans have frozen, ascending.
func (t ownerTable) frozen() []sheep.VDIID {
	return t.where(func(o owner) bool { return o.Plan })
}

// setOwner records an ownership and adds the change to fx. If a VDI loses its owner while
// the previous one still drains, it goes back to the previous one. A VDI without an owner
// would let other gateways read and write past the undrained requests.
func (s *state) setOwner(vid sheep.VDIID, o owner, fx *Effects) {
	old := s.owners[vid].Ownership
	switch {
	case o.Owner == 0 && o.prev == 0:
		o = owner{}
	case o.Owner == 0:
		o.Ownership = Ownership{Owner: o.prev, Node: s.member(o.prev).node, Generation: sheep.Generation(s.index)}
	}
	o.Draining = o.prev != 0
	o.onlyPlans = o.onlyPlans && o.Draining
	o.Optional = o.onlyPlans && !o.Plan
	s.followOwner(vid, o)
	if o.Owner == 0 {
		delete(s.owners, vid)
	} else {
		s.owners[vid] = o
	}
	if now := s.owners[vid].Ownership; now != old {
		fx.Owners = append(fx.Owners, OwnerChange{vid, old, now})
	}
}

// grant gives a VDI to m with a new generation. The last gateway that could write must
// drain first.
func (s *state) grant(vid sheep.VDIID, m *member, plan bool, fx *Effects) {
	o := s.owners[vid]
	if o.prev == 0 && o.Owner != 0 {
		o.prev, o.prevGen = o.Owner, o.Generation
	}
	o.onlyPlans = o.onlyPlans && plan
	o.Ownership = Ownership{Owner: m.inc, Node: m.node, Generation: sheep.Generation(s.index), Plan: plan}
	s.setOwner(vid, o, fx)
}

// disownGone frees the VDIs of a departed member. Its leave counts as drained. Frozen VDIs
// go to the next executor; see passTurn.
func (s *state) disownGone(inc sheep.Incarnation, fx *Effects) {
	for _, vid := range s.owners.where(func(o owner) bool { return o.prev == inc || o.Owner == inc }) {
		o := s.owners[vid]
		if o.prev == inc {
			o.prev, o.prevGen = 0, 0
		}
		if o.Owner == inc && !o.Plan {
			o.Ownership = Ownership{}
		}
		s.setOwner(vid, o, fx)
	}
}

// dropOwners frees all VDIs.
func (s *state) dropOwners(fx *Effects) {
	for _, vid := range s.owners.where(func(owner) bool { return true }) {
		s.setOwner(vid, owner{}, fx)
	}
}

// ValidVID returns sheep.ErrInvalid if no VDI can have the number.
func ValidVID(vid sheep.VDIID) error {
	if vid == 0 || vid >= sheep.MaxVDIs {
		return fmt.Errorf("%w: VDI %v", sheep.ErrInvalid, vid)
	}
	return nil
}

// OwnMsg asks for a VDI that nobody owns. Losing the race is no error: the reply names the
// gateway that has won.
type OwnMsg struct{ VDI sheep.VDIID }

func (OwnMsg) kind() messageKind        { return kindOwn }
func (m OwnMsg) append(b []byte) []byte { return appendVID(b, m.VDI) }

func (m OwnMsg) apply(s *state, from *member, _ *Entry, fx *Effects) error {
	if err := ValidVID(m.VDI); err != nil {
		return err
	}
	if s.status == Wait {
		return s.serving()
	}
	if s.owners[m.VDI].Owner == 0 {
		s.grant(m.VDI, from, false, fx)
	}
	fx.Reply.Ownership = s.owners[m.VDI].Ownership
	return nil
}

// HandOverMsg gives the proposer's VDI to another gateway.
type HandOverMsg struct {
	VDI        sheep.VDIID
	Generation sheep.Generation
	To         sheep.Incarnation
}

func (HandOverMsg) kind() messageKind { return kindHandOver }

func (m HandOverMsg) append(b []byte) []byte {
	b = le.AppendUint64(appendVID(b, m.VDI), uint64(m.Generation))
	return le.AppendUint64(b, uint64(m.To))
}

func (m HandOverMsg) apply(s *state, from *member, _ *Entry, fx *Effects) error {
	if err := s.owns(from, m.VDI, m.Generation); err != nil {
		return err
	}
	to := s.member(m.To)
	if to == nil {
		return fmt.Errorf("%w: incarnation %v is no member", sheep.ErrInvalid, m.To)
	}
	if to != from {
		s.grant(m.VDI, to, false, fx)
	}
	return nil
}

// owns returns nil if m is the active owner of a VDI with generation gen. An ownership for
// a plan does not count.
func (s *state) owns(m *member, vid sheep.VDIID, gen sheep.Generation) error {
	if o := s.owners[vid]; o.Owner != m.inc || o.Generation != gen || o.Draining || o.Plan {
		return sheep.ErrStaleOwner
	}
	return nil
}

// DrainedMsg says that the proposer has finished and flushed all requests of its former
// generation.
type DrainedMsg struct {
	VDI        sheep.VDIID
	Generation sheep.Generation
}

func (DrainedMsg) kind() messageKind { return kindDrained }

func (m DrainedMsg) append(b []byte) []byte {
	return le.AppendUint64(appendVID(b, m.VDI), uint64(m.Generation))
}

func (m DrainedMsg) apply(s *state, from *member, _ *Entry, fx *Effects) error {
	o := s.owners[m.VDI]
	if o.prev != from.inc || o.prevGen != m.Generation {
		return sheep.ErrStaleOwner
	}
	o.prev, o.prevGen = 0, 0
	s.setOwner(m.VDI, o, fx)
	return nil
}

// DisownMsg gives up a VDI that the proposer has drained and flushed.
type DisownMsg struct {
	VDI        sheep.VDIID
	Generation sheep.Generation
}

func (DisownMsg) kind() messageKind { return kindDisown }

func (m DisownMsg) append(b []byte) []byte {
	return le.AppendUint64(appendVID(b, m.VDI), uint64(m.Generation))
}

func (m DisownMsg) apply(s *state, from *member, _ *Entry, fx *Effects) error {
	if err := s.owns(from, m.VDI, m.Generation); err != nil {
		return err
	}
	o := s.owners[m.VDI]
	o.Ownership = Ownership{}
	s.setOwner(m.VDI, o, fx)
	return nil
}
