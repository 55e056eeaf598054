package cluster

import (
	"context"
	"net/netip"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
	"sheepdog/sheep/base/placement"
)

// A Weight is a node's capacity for objects. Under automatic weights, the node's vnodes
// are proportional to it.
type Weight struct {
	Addr  netip.AddrPort
	Space uint64 // bytes, not 0
}

// nearWeight returns the space of the oldest member that is within 1/20 of a new store's space,
// or else that space. Equal disks never measure quite the same: on a shared file system each
// store finds the journals of the earlier ones. The ring spreads objects less evenly than that.
func (s *state) nearWeight(space uint64) uint64 {
	for _, m := range s.members {
		if other := m.node.Space; max(space, other)-min(space, other) <= other/20 {
			return other
		}
	}
	return space
}

// weighMsg changes the space of nodes in one step.
type weighMsg struct{ weights []Weight }

func (weighMsg) kind() messageKind { return kindWeigh }

func (m weighMsg) append(b []byte) []byte {
	return codec.AppendList(b, m.weights, func(b []byte, w Weight) []byte { return le.AppendUint64(codec.AppendAddr(b, w.Addr), w.Space) })
}

func decodeWeigh(d *decoder) message {
	return weighMsg{codec.List(d, 9, func(d *decoder) Weight { return Weight{d.Addr(), d.U64()} })}
}

func (m weighMsg) apply(s *state, _ *member, e *Entry, fx *effects) error {
	if err := s.serving(); err != nil {
		return err
	}
	changed := false
	for _, o := range s.members {
		i := slices.IndexFunc(m.weights, func(w Weight) bool { return w.Addr == o.node.Addr })
		if i < 0 || o.node.VNodes == 0 || m.weights[i].Space == 0 || m.weights[i].Space == o.node.Space {
			continue
		}
		o.node.Space = m.weights[i].Space
		changed = true
	}
	if changed {
		s.beginEpoch(e.Time, fx)
	}
	return nil
}

// Weigh sets the capacities of nodes. All changes together cost one epoch. It ignores
// gateways and unknown addresses.
func (c *Cluster) Weigh(ctx context.Context, weights []Weight) error {
	return c.command(ctx, "weigh the nodes", weighMsg{weights})
}

// Present returns the members with the vnodes that a format would give them. With fixed
// these are the configured vnodes; otherwise they follow from the space.
func (v *View) Present(fixed bool) []sheep.Node {
	nodes := make([]sheep.Node, len(v.Members))
	for i, m := range v.Members {
		nodes[i] = m.Node
	}
	if fixed {
		return nodes
	}
	return placement.AutoVNodes(nodes)
}
