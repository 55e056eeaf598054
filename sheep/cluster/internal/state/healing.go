package state

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
	"sheepdog/sheep/base/placement"
)

// This file holds the heal delay, and the nodes that are absent, in maintenance or
// drained. The log records when a node left. Each node decides by its own clock when the
// delay is over. Clocks may differ, because the delay only postpones work.

// NoEnd is the duration of a maintenance without a time limit.
const NoEnd time.Duration = math.MaxInt64

// unsetDelay is the delay of a cluster whose operator has not set one.
const unsetDelay = -1

// healing is the part of the state that steers recovery.
type healing struct {
	delay       int64         // nanoseconds, or unsetDelay
	absences    []absence     // ascending by address
	maintenance []maintenance // ascending by address
	drained     []sheep.Node  // ascending by address; see identity
}

// An absence is a node that stores data and has left.
type absence struct {
	node  sheep.Node // as it was given
	since int64      // Entry.Time of its leave
}

// A maintenance marks the departure of a node as planned.
type maintenance struct {
	node  sheep.Node // see identity
	until int64      // as Entry.Time; 0 means no end
}

// An Absence is a storage node that has left and may come back with its copies.
type Absence struct {
	Node       sheep.Node    // as it had joined
	Since      time.Time     // by the clock of the node that logged the leave
	HealDelay  time.Duration // how long recovery waits for it; may be NoEnd
	Maintained bool          // its departure was planned
}

// A Maintenance is a node whose departure starts no healing.
type Maintenance struct {
	Node  sheep.Node // its Addr and Store
	Until time.Time  // zero if it has no end
}

func newHealing() healing { return healing{delay: unsetDelay} }

// identity returns n with only its address and store id.
func identity(n sheep.Node) sheep.Node { return sheep.Node{Addr: n.Addr, Store: n.Store} }

// left records the absence of a member. Recovery does not wait for gateways and drained
// nodes.
func (h *healing) left(gone *member, time int64) {
	if gone.node.VNodes == 0 || gone.node.In(h.drained) {
		return
	}
	h.absences = append(h.absences, absence{gone.node, time})
	slices.SortFunc(h.absences, func(a, b absence) int { return sheep.CompareAddr(a.node.Addr, b.node.Addr) })
}

// joined ends the absence and maintenance of a node, whatever its former address. It also
// ends those of another store at the same address. That store cannot come back there, so
// recovery replaces its copies.
func (h *healing) joined(n sheep.Node) {
	ended := func(o sheep.Node) bool { return o.Is(n) || o.Addr == n.Addr }
	h.absences = slices.DeleteFunc(h.absences, func(a absence) bool { return ended(a.node) })
	h.maintenance = slices.DeleteFunc(h.maintenance, func(m maintenance) bool { return ended(m.node) })
	drained := n.In(h.drained)
	h.drained = slices.DeleteFunc(h.drained, ended)
	if drained {
		h.drain(n)
	}
}

// drain adds n to the drained nodes.
func (h *healing) drain(n sheep.Node) {
	h.drained = append(h.drained, identity(n))
	slices.SortFunc(h.drained, func(a, b sheep.Node) int { return sheep.CompareAddr(a.Addr, b.Addr) })
}

// afterRestart returns the part of h that survives the departure of all members.
func (h *healing) afterRestart() healing {
	return healing{delay: h.delay, drained: h.drained}
}

// appendHealing appends what d.healing reads.
func appendHealing(b []byte, h healing) []byte {
	b = le.AppendUint64(b, uint64(h.delay))
	b = codec.AppendList(b, h.absences, func(b []byte, a absence) []byte {
		return le.AppendUint64(codec.AppendNodeAndStore(b, a.node), uint64(a.since))
	})
	b = codec.AppendList(b, h.maintenance, func(b []byte, m maintenance) []byte {
		return le.AppendUint64(appendIdentity(b, m.node), uint64(m.until))
	})
	return codec.AppendList(b, h.drained, appendIdentity)
}

// appendIdentity appends the address and store id of n.
func appendIdentity(b []byte, n sheep.Node) []byte {
	return le.AppendUint64(codec.AppendAddr(b, n.Addr), uint64(n.Store))
}

func (d *decoder) identity() sheep.Node {
	n := sheep.Node{Addr: d.Addr()}
	if d.version >= 4 {
		n.Store = sheep.StoreID(d.U64())
	}
	return n
}

func (d *decoder) healing() healing {
	return healing{
		delay:       int64(d.U64()),
		absences:    codec.List(d, codec.NodeSize+8, func(d *decoder) absence { return absence{d.nodeAndStore(), int64(d.U64())} }),
		maintenance: codec.List(d, 9, func(d *decoder) maintenance { return maintenance{d.identity(), int64(d.U64())} }),
		drained:     codec.List(d, 1, (*decoder).identity),
	}
}

// show puts h into a view. otherwise is the delay if none is set.
func (h *healing) show(v *View, otherwise time.Duration) {
	v.HealDelay = otherwise
	if h.delay != unsetDelay {
		v.HealDelay = time.Duration(h.delay)
	}
	v.Drained = slices.Clone(h.drained)
	for _, m := range h.maintenance {
		v.Maintenance = append(v.Maintenance, Maintenance{m.node, codec.UnixTime(m.until)})
	}
	for _, a := range h.absences {
		shown := Absence{Node: a.node, Since: codec.UnixTime(a.since), HealDelay: v.HealDelay}
		if i := slices.IndexFunc(h.maintenance, func(m maintenance) bool { return m.node.Is(a.node) }); i >= 0 {
			left := NoEnd
			if until := h.maintenance[i].until; until != 0 {
				left = time.Duration(until - a.since)
			}
			shown.Maintained = left > v.HealDelay
			shown.HealDelay = max(v.HealDelay, left)
		}
		v.Absences = append(v.Absences, shown)
	}
}

// Stores reports whether n is a storage node, not a gateway. A drained node has no vnodes,
// but may still hold copies.
func (v *View) Stores(n sheep.Node) bool {
	m, ok := v.MemberAt(n)
	return n.VNodes > 0 || n.In(v.Drained) || ok && m.Node.VNodes > 0 // its space may round to no vnode
}

// With returns the nodes that v would have if the absent nodes were back. The caller owns
// the slice.
func (v *View) With(away []Absence) []sheep.Node {
	nodes := make([]sheep.Node, 0, len(v.Members)+len(away))
	for _, m := range v.Members {
		nodes = append(nodes, m.Node)
	}
	for _, a := range away {
		nodes = append(nodes, a.Node)
	}
	return effective(nodes, v.Drained, v.Settings)
}

// effective returns nodes sorted and with the vnodes that placement uses. It changes its
// argument.
func effective(nodes, drained []sheep.Node, s Settings) []sheep.Node {
	for i, n := range nodes {
		if n.In(drained) {
			nodes[i].VNodes, nodes[i].Space = 0, 0
		}
	}
	slices.SortFunc(nodes, func(a, b sheep.Node) int { return sheep.CompareAddr(a.Addr, b.Addr) })
	if s.Flags&FlagAutoVNode != 0 {
		return placement.AutoVNodes(nodes)
	}
	return nodes
}

// SetDelayMsg sets the delay of healing.
type SetDelayMsg struct{ Delay int64 }

func (SetDelayMsg) kind() messageKind        { return kindSetDelay }
func (m SetDelayMsg) append(b []byte) []byte { return le.AppendUint64(b, uint64(m.Delay)) }

func (m SetDelayMsg) apply(s *state, _ *member, _ *Entry, fx *Effects) error {
	if err := s.serving(); err != nil {
		return err
	}
	if m.Delay < 0 {
		return fmt.Errorf("%w: a delay of %v", sheep.ErrInvalid, time.Duration(m.Delay))
	}
	fx.View = fx.View || s.healing.delay != m.Delay
	s.healing.delay = m.Delay
	return nil
}

// MaintainMsg begins or ends the maintenance of a node.
type MaintainMsg struct {
	Addr     netip.AddrPort
	On       bool
	Duration int64 // nanoseconds from the entry on; 0 means no end
}

func (MaintainMsg) kind() messageKind { return kindMaintain }

func (m MaintainMsg) append(b []byte) []byte {
	return le.AppendUint64(codec.AppendBool(codec.AppendAddr(b, m.Addr), m.On), uint64(m.Duration))
}

func (m MaintainMsg) apply(s *state, _ *member, e *Entry, fx *Effects) error {
	if err := s.serving(); err != nil {
		return err
	}
	h := &s.healing
	node, found := s.storageAt(m.Addr)
	if m.Duration < 0 || m.On && !found {
		return fmt.Errorf("%w: no node that stores data is or was at %v", sheep.ErrInvalid, m.Addr)
	}
	h.maintenance = slices.DeleteFunc(h.maintenance, func(o maintenance) bool { return o.node.Addr == m.Addr })
	if m.On {
		var until int64
		if m.Duration != 0 {
			until = e.Time + min(m.Duration, math.MaxInt64-max(e.Time, 0))
		}
		h.maintenance = append(h.maintenance, maintenance{identity(node), until})
		slices.SortFunc(h.maintenance, func(a, b maintenance) int { return sheep.CompareAddr(a.node.Addr, b.node.Addr) })
	}
	fx.View = true
	return nil
}

// storageAt returns the storage node at addr, which is a member or absent.
func (s *state) storageAt(addr netip.AddrPort) (n sheep.Node, found bool) {
	for _, m := range s.members {
		if m.node.Addr == addr && m.node.VNodes > 0 {
			return m.node, true
		}
	}
	for _, a := range s.healing.absences {
		if a.node.Addr == addr {
			return a.node, true
		}
	}
	return sheep.Node{}, false
}
