package state

import (
	"fmt"
	"slices"

	"sheepdog/sheep"
)

// The stores alone cannot prove that their newest epoch was the last one. A log that has
// survived the stop of all members can. With that proof a cluster may start without some
// members, and needs no operator to force it. It first waits a while for them, because a
// start with the same nodes needs no new epoch.

// A previousRun describes the cluster at the time when its last member left.
type previousRun struct {
	ctime uint64      // of the cluster
	epoch sheep.Epoch // the newest that there was; 0 if the log does not tell
	spare uint8       // see spareZones
}

// previousRun summarizes the state after the last member has left. A cluster that never
// started keeps the older summary: it has its epoch only from stores, and an absent store
// may have a newer one.
func (s *state) previousRun() previousRun {
	if !s.started {
		return s.former
	}
	return previousRun{ctime: s.settings.Ctime, epoch: s.epoch, spare: s.spareZones()}
}

// serve begins the service of a waiting cluster. If the stores disagree with the log about
// the previous run, the stores win.
func (s *state) serve() {
	if !s.started && (s.former.epoch != s.epoch || s.former.ctime != s.settings.Ctime) {
		s.former = previousRun{ctime: s.settings.Ctime, epoch: s.epoch}
	}
	s.recall()
	s.status, s.started = OK, true
}

// unknownVDICopies implements cluster.VDITable.UnknownVDICopies. After a restart the table is
// rebuilt from the stores that are present. It may lack VDIs until the cluster has healed,
// or has given up the absent stores.
func (s *state) unknownVDICopies() (copies int) {
	if max(s.healed, s.forced) >= s.former.epoch {
		return 0
	}
	return int(s.former.spare) + 1
}

// spareZones returns how many zones may be missing while every object keeps a copy, or
// enough strips. An epoch with fewer zones than copies does not lower the result, because
// older objects still have all their copies. mayStartWithoutMissing requires one zone of
// such an epoch.
func (s *state) spareZones() uint8 {
	spare := func(p sheep.Policy) int {
		switch {
		case !p.Erasure():
			return int(p.Copies) - 1
		case len(zonesOf(s.nodes)) < p.Width():
			return 0
		}
		return int(p.Parity)
	}
	fewest := spare(s.settings.Policy())
	for _, v := range s.vdis.all {
		fewest = min(fewest, spare(v.vdi.Policy))
	}
	if copies := s.unknownVDICopies(); copies > 0 {
		fewest = min(fewest, copies-1)
	}
	return uint8(max(fewest, 0))
}

// zonesOf returns the zones that store objects.
func zonesOf(nodes []sheep.Node) map[sheep.ZoneID]bool {
	zones := map[sheep.ZoneID]bool{}
	for _, n := range nodes {
		if n.VNodes > 0 {
			zones[n.Zone] = true
		}
	}
	return zones
}

// mayStartWithoutMissing reports whether a waiting cluster can start without some members
// of its newest epoch. The log must confirm that there was no later epoch. More members
// must be present than awaited. And the present ones must have all objects.
func (s *state) mayStartWithoutMissing() bool {
	if s.status != Wait || s.started || s.epoch == 0 || !s.ready() {
		return false
	}
	if s.former.epoch != s.epoch || s.former.ctime != s.settings.Ctime || s.behindLog() {
		return false
	}
	missing := s.missing()
	spare := min(int(s.former.spare), len(zonesOf(s.nodes))-1)
	return len(s.awaited(missing)) < len(s.nodes)-len(missing) && len(zonesOf(missing)) <= spare
}

// awaited returns the missing nodes that may still come. A node whose address has a new
// store will not: its disk was replaced or emptied.
func (s *state) awaited(missing []sheep.Node) []sheep.Node {
	return slices.DeleteFunc(slices.Clone(missing), func(n sheep.Node) bool {
		return slices.ContainsFunc(s.members, func(m *member) bool { return m.node.Addr == n.Addr })
	})
}

// StartMsg starts a waiting cluster without its missing members, if that is safe.
type StartMsg struct{}

func (StartMsg) kind() messageKind      { return kindStart }
func (StartMsg) append(b []byte) []byte { return b }

func (StartMsg) apply(s *state, _ *member, e *Entry, fx *Effects) error {
	if !s.mayStartWithoutMissing() {
		return fmt.Errorf("%w: the cluster waits for its members, or is running", sheep.ErrInvalid)
	}
	s.serve()
	s.beginEpoch(e.Time, fx)
	s.resume(fx)
	return nil
}
