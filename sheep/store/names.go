package store

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
)

// A node that had every object when the cluster was healed takes a missing file for a
// removal, and other nodes remove their copies because of that. So a store that somebody
// has taken files from must not pass for the one that it was. The file "objects.list" names
// its objects, one per line. If some are missing at the next start, this is another store:
// it has no identity and knows no epoch. The cluster waits for the old one where that may
// have had something newer, and fills this one.
//
// The list of a clean stop is exact. After a crash there may have been removals since, and
// only a store without any file counts as another one, unless it has removed them all.

// A listing tells the objects that the store has removed from files that somebody else has.
type listing struct {
	listed []sheep.ObjectID // what the list has; one caller of saveNames at a time uses it

	mu      sync.Mutex
	removed map[sheep.ObjectID]bool // guarded by mu; since the list was written last
	before  map[sheep.ObjectID]bool // guarded by mu; likewise the time before
}

// note notes that the store has removed an object.
func (l *listing) note(id sheep.ObjectID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.removed == nil {
		l.removed = make(map[sheep.ObjectID]bool)
	}
	l.removed[id] = true
}

// missing returns the objects that the list has and the store has neither removed nor has in
// there, which ascends. A removal under way may pass for one of them until the next list.
func (l *listing) missing(there []sheep.ObjectID) (ids []sheep.ObjectID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range l.listed {
		if _, found := slices.BinarySearch(there, id); !found && !l.removed[id] && !l.before[id] {
			ids = append(ids, id)
		}
	}
	return ids
}

// wrote notes that the list has ids from now on.
func (l *listing) wrote(ids []sheep.ObjectID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.listed, l.before, l.removed = ids, l.removed, nil
}

// forget is for a store that is formatted.
func (l *listing) forget() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.listed, l.removed, l.before = nil, nil, nil
}

// saveNames writes the list of the objects. Those whose files somebody else has removed stay
// on it. The names of the others become durable first: until a checkpoint only the journal may
// have them, and after a power failure the list would tell of files that never were.
func (d *Disk) saveNames() error {
	ids, err := d.ids(0)
	if err == nil {
		err = d.syncNames()
	}
	if err != nil {
		return err
	}
	missing := slices.DeleteFunc(d.listing.missing(ids), d.table.isBad) // whose files were put aside
	ids = append(ids, missing...)
	slices.Sort(ids)
	var list strings.Builder
	for _, id := range ids {
		fmt.Fprintln(&list, id)
	}
	if err := d.replaceFile(namesFile, []byte(list.String())); err != nil {
		return err
	}
	d.listing.wrote(ids)
	return nil
}

// saveNewNames calls saveNames if objects have come or gone since the last time. It spends
// little of a store's time on that, however many there are.
func (d *Disk) saveNewNames() {
	began := time.Now()
	if began.Before(d.namesDue) || !d.renamed.Swap(false) {
		return
	}
	if err := d.saveNames(); err != nil {
		d.renamed.Store(true)
		d.log.Warn("the list of the objects could not be written", "err", err)
	}
	d.namesDue = began.Add(100 * time.Since(began))
}

// checkNames makes this another store if files of objects are missing, and reports that.
func (d *Disk) checkNames(last lastUse) (another bool, err error) {
	if last == usedByC { // which may have removed objects
		return false, nil
	}
	closed := last == stoppedClean
	b, err := readFile(d.fs, namesFile, 1<<32)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	there, err := d.ids(0)
	if err != nil || !closed && len(there) > 0 {
		return false, err
	}
	var removed map[sheep.ObjectID]bool
	if !closed {
		if removed, err = d.removedLately(); err != nil {
			return false, err
		}
	}
	missing, first, all := 0, "", 0
	for line := range strings.Lines(string(b)) {
		name := strings.TrimSuffix(line, "\n")
		id, err := sheep.ParseObjectID(name)
		if err != nil {
			return false, fmt.Errorf("%s: %w", namesFile, err)
		}
		all++
		if _, found := slices.BinarySearch(there, id); !found && !removed[id] {
			if missing++; missing == 1 {
				first = name
			}
		}
	}
	if missing == 0 {
		return false, nil
	}
	d.log.Error("somebody has removed files from the store: it counts as another one, and the cluster fills it",
		"missing", missing, "of", all, "first", first)
	return true, nil
}

// removedLately returns the objects that the store has removed, as far as its journal tells:
// the last ones may have gone since the list was written.
func (d *Disk) removedLately() (map[sheep.ObjectID]bool, error) {
	j, err := journal.Open(d.fs, journalDir, journal.Config{SegmentSize: d.cfg.SegmentSize, Segments: d.cfg.Segments, Log: d.log}, false)
	if err != nil {
		return nil, err
	}
	removed := make(map[sheep.ObjectID]bool)
	err = j.Replay(func(r journal.Record) error {
		if r.Kind == journal.Create || r.Kind == journal.Remove {
			removed[r.ID] = r.Kind == journal.Remove
		}
		return nil
	})
	return removed, errors.Join(err, j.Close(false))
}
