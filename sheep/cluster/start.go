package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"sheepdog/sheep"
)

// A formerLife is what is known of the time before all members left.
type formerLife struct {
	ctime uint64      // of the cluster
	epoch sheep.Epoch // the newest that there was; 0 if the log does not tell
	spare uint8       // how many zones could be missing of enough, and no object with them
}

// formerLife returns what the next life is to know of this one, which has no
// members any more. What stores told of epochs that this log has not seen is
// not certain to be the newest.
func (s *state) formerLife() formerLife {
	if !s.started {
		return s.former
	}
	return formerLife{ctime: s.settings.Ctime, epoch: s.epoch, spare: s.spareZones()}
}

// serve begins the service of a cluster that has waited. Of the time before, the stores may
// know more than the log.
func (s *state) serve() {
	if !s.started && (s.former.epoch != s.epoch || s.former.ctime != s.settings.Ctime) {
		s.former = formerLife{ctime: s.settings.Ctime, epoch: s.epoch}
	}
	s.status, s.started = OK, true
}

// untold returns 0 if all VDIs are known, else how many copies the objects of others have at
// least. After all members had left, the stores of those that start again tell what VDIs
// there are. Some VDIs only absent nodes may know, until all copies are current or what those
// nodes have is given up.
func (s *state) untold() (copies int) {
	if max(s.healed, s.forced) >= s.former.epoch {
		return 0
	}
	return int(s.former.spare) + 1
}

// spareZones returns how many zones may be missing while each object has a copy, or
// enough strips, in the others. Of an epoch with fewer zones than copies one has to be
// there, but the objects that were made before it have their copies all the same.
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
	fewest := 0
	if p, err := sheep.PolicyFromWire(s.settings.Copies, s.settings.CopyPolicy); err == nil {
		fewest = spare(p)
	}
	for _, v := range s.vdis.all {
		fewest = min(fewest, spare(v.vdi.Policy))
	}
	if copies := s.untold(); copies > 0 {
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

// maySpareTheMissing reports whether a waiting cluster can start without the
// members of its newest epoch that are missing: most are there, or will never come,
// the rest have all data, and nobody can have gone on without them.
func (s *state) maySpareTheMissing() bool {
	if s.status != Wait || s.started || s.epoch == 0 || !s.ready() {
		return false
	}
	if s.former.epoch != s.epoch || s.former.ctime != s.settings.Ctime {
		return false
	}
	missing := s.missing()
	spare := min(int(s.former.spare), len(zonesOf(s.nodes))-1)
	return len(s.awaited(missing)) < len(s.nodes)-len(missing) && len(zonesOf(missing)) <= spare
}

// awaited returns those of the missing nodes that may still come. The others have new
// stores at their addresses: their disks were replaced or emptied.
func (s *state) awaited(missing []sheep.Node) []sheep.Node {
	return slices.DeleteFunc(slices.Clone(missing), func(n sheep.Node) bool {
		return slices.ContainsFunc(s.members, func(m *member) bool { return m.node.Addr == n.Addr })
	})
}

// startMsg starts a waiting cluster without the members that it can spare.
type startMsg struct{}

func (startMsg) kind() messageKind      { return kindStart }
func (startMsg) append(b []byte) []byte { return b }

func (startMsg) apply(s *state, _ *member, e *Entry, fx *effects) error {
	if !s.maySpareTheMissing() {
		return fmt.Errorf("%w: the cluster waits for its members, or is running", sheep.ErrInvalid)
	}
	s.serve()
	s.beginEpoch(e.Time, fx)
	s.resume(fx)
	return nil
}

// defaultStartTimeout is long enough for machines that start together.
const defaultStartTimeout = 20 * time.Second

// startInTime starts a cluster that has waited for members long enough, if it
// can spare them. The time begins anew when more are there than ever before.
func (c *Cluster) startInTime(ctx context.Context) {
	timeout := c.cfg.StartTimeout
	if timeout == 0 {
		timeout = defaultStartTimeout
	}
	var over <-chan time.Time
	var begin time.Time
	most := 0
	for {
		changed := c.Changed()
		c.mu.RLock()
		ready, count := c.state.maySpareTheMissing(), len(c.state.members)
		c.mu.RUnlock()
		if count > most {
			most, begin, over = count, time.Now(), nil
		}
		switch {
		case !ready:
			over = nil
		case over == nil:
			over = time.After(time.Until(begin.Add(timeout)))
		}
		select {
		case <-changed:
		case <-over:
			over, begin = nil, time.Now()
			c.log.Warn("the cluster starts without members that are missing; they may join later", "waited", timeout)
			if err := c.command(ctx, "start without missing members", startMsg{}); err != nil {
				c.log.Debug(err.Error()) // another member was faster, or the missing have come
			}
		case <-ctx.Done():
			return
		}
	}
}
