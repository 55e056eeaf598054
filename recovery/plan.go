package recovery

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/replica"
)

// errNoCopy says that an object exists and no node can read its copy.
var errNoCopy = fmt.Errorf("%w: no copy can be read", sheep.ErrIO)

// A verdict says what this node must do with its copy of an object.
type verdict struct {
	source  int         // index of the authoritative copy; -1 if the object does not exist
	removed sheep.Epoch // if source is -1: the epoch of the removal, or 0 if none is known
	same    bool        // this node's copy is as good as the source's
	stamp   bool        // the copy gets the current epoch as its write epoch
}

// A candidate is a copy that may be authoritative.
type candidate struct {
	replica.State
	joined uint64 // log index at which its node's incarnation joined

	// left is the first epoch after UpToDateIn of which the node was no member. It is beyond
	// the current epoch if there is none, and largest for a rival.
	left sheep.Epoch
}

// chooseSource picks the authoritative copy of an object. Any up-to-date copy will do.
// Otherwise the newest copy wins, unless the object was removed later. A missing copy
// alone proves nothing.
//
// copies has one entry for each member: the holders in placement order, then the others.
// self is this node's index. absent names the members of an epoch that were not asked and may have
// a better copy than the given one, or returns "".
func chooseSource(copies []candidate, self int, now sheep.Epoch, absent func(sheep.Epoch, candidate) string) (verdict, error) {
	best := slices.IndexFunc(copies, func(c candidate) bool { return c.UpToDate && c.Exists })
	if best < 0 {
		var err error
		if best, err = newest(copies, now, absent); err != nil {
			return verdict{}, err
		}
	}
	mine, its := copies[self], copies[best]
	if !its.Exists {
		return verdict{source: -1, removed: its.Written, same: !mine.Exists}, nil
	}
	v := verdict{source: best, stamp: mine.InIntentLog || its.InIntentLog || undecided(copies)}
	switch {
	case best == self:
		v.same = true
	case mine.Exists && !mine.Bad:
		v.same = !v.stamp && mine.Written == its.Written
	}
	return v, nil
}

// suspectByVersion treats copies of one write epoch whose versions differ as those of an intent log.
// A store that was set back has lost its entry, and a busy holder has long replaced its own.
func suspectByVersion(copies []candidate) {
	for i, c := range copies {
		differs := func(o candidate) bool { return o.Exists && o.Written == c.Written && o.Version != c.Version }
		if c.Exists && slices.ContainsFunc(copies, differs) {
			copies[i].InIntentLog = true
		}
	}
}

// undecided reports whether the copies may differ, and no holder serves one of them yet.
func undecided(copies []candidate) bool {
	return slices.ContainsFunc(copies, func(c candidate) bool { return c.InIntentLog }) &&
		!slices.ContainsFunc(copies, func(c candidate) bool { return c.UpToDate && c.Exists })
}

// rival reports whether c could win on its own word once the other holders are away. Its
// node has run in every epoch after the one in which the copy was last up to date.
func (c candidate) rival() bool {
	return c.Exists && !c.Bad && c.unbroken()
}

// unbroken reports whether the node of c has run in every epoch after c.UpToDateIn.
func (c candidate) unbroken() bool { return c.Member != 0 && c.Member <= c.UpToDateIn+1 }

// restarted reports whether the node of c has restarted since c was up to date. Only then can its
// store have been set back.
func (c candidate) restarted() bool { return c.Member > c.UpToDateIn }

func (c candidate) versioned() bool { return c.Version != sheep.CopyVersion{} }

// served returns the first epoch in which the node of c has not served it. The log may know less than
// the node: it counts a dead process as a member for a while, and one that has verified nothing yet.
func (c candidate) served() sheep.Epoch {
	if c.Skipped == 0 {
		return c.left
	}
	return min(c.left, c.Skipped)
}

// newest returns the copy or removal that was up to date last. It has every change that
// was answered up to that epoch.
//
// A later epoch may have changed the object. So newest fails with sheep.ErrAgain if a
// member of a later epoch is absent, and with errNoCopy if a bad copy was written later.
// An older copy must never replace a newer one.
func newest(copies []candidate, now sheep.Epoch, absent func(sheep.Epoch, candidate) string) (int, error) {
	best := bestReadable(copies)
	for _, c := range copies {
		if c.Bad && (best < 0 || !copies[best].outlasts(c)) {
			return -1, fmt.Errorf("object %v: %w", copies[0].ID, errNoCopy)
		}
	}
	for e := copies[best].UpToDateIn + 1; e <= now; e++ {
		if names := absent(e, copies[best]); names != "" {
			return -1, fmt.Errorf("object %v: %s, of epoch %d, may hold a newer copy and is absent: %w",
				copies[best].ID, names, e, sheep.ErrAgain)
		}
	}
	return best, nil
}

// bestReadable returns the index of the best entry that is not bad, or -1.
func bestReadable(copies []candidate) int {
	best := -1
	for i, c := range copies {
		if !c.Bad && (best < 0 || better(c, copies[best])) {
			best = i
		}
	}
	return best
}

// outlasts reports whether c makes the unreadable copy bad unnecessary: c has all its
// writes, or c is a later removal.
func (c candidate) outlasts(bad candidate) bool {
	if c.Exists {
		return bad.Written <= c.UpToDateIn
	}
	return c.Removed && max(bad.Written, bad.UpToDateIn) < c.Written
}

// better reports whether a beats b, where neither is up to date. A copy or a removal beats
// a node that knows nothing. Next, the later epoch wins. Within one epoch a copy beats a removal,
// unless that is known to be the later change.
//
// Among copies of one epoch, the node that failed last wins. The others may have lost
// deferred writes, and it may have served reads and flushes without them. Among those that
// failed together the higher version wins, because the other store may have been set back.
func better(a, b candidate) bool {
	if known := a.Exists || a.Removed; known != (b.Exists || b.Removed) {
		return known
	}
	if a.asOf() != b.asOf() {
		return a.asOf() > b.asOf()
	}
	if a.Exists != b.Exists {
		return a.undoes(b) || a.Exists && !b.undoes(a)
	}
	order := cmp.Compare(a.left, b.left)
	if a.restarted() && b.restarted() {
		order = cmp.Or(cmp.Compare(a.served(), b.served()), a.Version.Compare(b.Version), order)
	}
	if order != 0 {
		return order > 0
	}
	if a.joined != b.joined {
		return a.joined < b.joined
	}
	return a.Written > b.Written
}

// undoes reports whether c is a removal that a copy of the same epoch has missed or forgotten.
func (c candidate) undoes(kept candidate) bool {
	return c.Removed && kept.restarted() && c.served() >= kept.served() && c.Version.Compare(kept.Version) > 0
}

// asOf returns the epoch for which c is known to be right.
func (c candidate) asOf() sheep.Epoch {
	if c.Removed {
		return c.Written
	}
	return c.UpToDateIn
}

// accounted returns nil if the present nodes must have a copy of every object. epochs
// lists the members of each epoch since the cluster was last healed. copies is the
// smallest number of copies of any object.
//
// A new object gets a copy in min(copies, zones) zones of its epoch. No node purges a copy
// before the cluster is healed again. So if fewer zones than that have an absent node, one
// copy is present.
func accounted(epochs [][]sheep.Node, present []sheep.Node, copies int) error {
	here := make(map[sheep.StoreID]bool)
	for _, n := range present {
		here[n.ID()] = true
	}
	var absent []string
	for _, nodes := range epochs {
		all, gone := make(map[sheep.ZoneID]bool), make(map[sheep.ZoneID]bool)
		var names []string
		for _, n := range nodes {
			if n.VNodes == 0 {
				continue
			}
			all[n.Zone] = true
			if !here[n.ID()] {
				gone[n.Zone] = true
				names = append(names, n.AbsentFrom(present))
			}
		}
		if len(gone) > 0 && len(gone) >= min(copies, len(all)) {
			absent = append(absent, names...)
		}
	}
	if len(absent) == 0 {
		return nil
	}
	slices.Sort(absent)
	return fmt.Errorf("there may be objects that only absent nodes have (%s): %w", strings.Join(slices.Compact(absent), ", "), sheep.ErrAgain)
}
