package recovery

import (
	"fmt"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/replica"
)

// errNoCopy says that an object exists and no node can read its copy.
var errNoCopy = fmt.Errorf("%w: no copy can be read", sheep.ErrIO)

// A verdict says what is to be done with this node's copy of an object.
type verdict struct {
	source  int         // index of the copy that is the truth; -1 if the object does not exist
	removed sheep.Epoch // then the epoch by which it was removed, 0 if nobody knows that it ever was
	compare bool        // this node's copy may be equal to the source's: compare before fetching
	same    bool        // this node's copy is as good as the source's
	stamp   bool        // the copy is to be known as one of this epoch, for good
}

// A candidate is a copy that may be the truth.
type candidate struct {
	replica.State
	joined uint64 // when the life of its node began, by the index of the cluster log
}

// chooseSource finds the truth about one object.
//
// copies are all members' copies in the order of preference: the
// holders as placement orders them, then the others. self is this node's
// place. absent names the members of an epoch that are not among those asked; it
// returns "" if there are none.
//
// An up-to-date copy is the truth. Without one it is the newest of those that there are,
// unless the object was removed later. That a node has no copy proves nothing.
func chooseSource(copies []candidate, self int, now sheep.Epoch, absent func(sheep.Epoch) string) (verdict, error) {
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
	v := verdict{source: best, stamp: mine.InIntentLog || its.InIntentLog}
	switch {
	case best == self:
		v.same = true
	case mine.Exists && !mine.Bad:
		v.compare = v.stamp
		v.same = !v.compare && mine.Written == its.Written
	}
	return v, nil
}

// newest returns the copy, or the removal, that was current last, no copy being up to date:
// whatever was answered in the epochs up to that one is in it. Copies that were written
// later carry the later epoch and are therefore current later. What is left are the epochs
// after the best copy's: if a member of one of them is absent, or has a copy that cannot be
// read and was written in one of them, there is something newer, and no older copy may
// take its place.
func newest(copies []candidate, now sheep.Epoch, absent func(sheep.Epoch) string) (int, error) {
	best := -1
	for i, c := range copies {
		if !c.Bad && (best < 0 || better(c, copies[best])) {
			best = i
		}
	}
	for _, c := range copies {
		if c.Bad && (best < 0 || !copies[best].outlasts(c)) {
			return -1, fmt.Errorf("object %v: %w", copies[0].ID, errNoCopy)
		}
	}
	for e := copies[best].Current + 1; e <= now; e++ {
		if names := absent(e); names != "" {
			return -1, fmt.Errorf("object %v: %s, of epoch %d, may hold a newer copy and is absent: %w",
				copies[best].ID, names, e, sheep.ErrAgain)
		}
	}
	return best, nil
}

// outlasts reports whether c has all that was ever written to bad, which cannot be read,
// or the object was removed since.
func (c candidate) outlasts(bad candidate) bool {
	if c.Exists {
		return bad.Written <= c.Current
	}
	return c.Removed && max(bad.Written, bad.Current) < c.Written
}

// better reports whether copy a is to be preferred to b, neither being up to date. A removal
// is preferred to copies that were current last before its epoch, and to nodes that know
// nothing of the object. In one and the same epoch all holders have taken both a removal
// and a write that were answered, so that which of the two is preferred does not matter.
//
// Of copies that were current in the same epoch, that of a node which has lived
// since then has the deferred writes, too; one that has started again may have
// lost them, and has joined later.
func better(a, b candidate) bool {
	if known := a.Exists || a.Removed; known != (b.Exists || b.Removed) {
		return known
	}
	if a.asOf() != b.asOf() {
		return a.asOf() > b.asOf()
	}
	if a.Exists != b.Exists {
		return a.Exists
	}
	if a.joined != b.joined {
		return a.joined < b.joined
	}
	return a.Written > b.Written
}

// asOf returns the epoch for which c is known to be right.
func (c candidate) asOf() sheep.Epoch {
	if c.Removed {
		return c.Written
	}
	return c.Current
}

// accounted returns nil if the present nodes must have at least one copy of
// every object. epochs are the members of the epochs from the last one for
// which all copies were current, copies is the fewest that any object has.
//
// An object made in an epoch had a copy in as many zones of that epoch as it has copies, or
// as there were. They stay until all copies are current again. So if fewer of these zones
// are absent, one copy is present.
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
