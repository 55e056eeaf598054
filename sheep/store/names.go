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

// A complete node takes a missing file for a removal, and other nodes then remove their
// copies. So a store must notice when somebody else has removed files. The file
// "objects.list" names its objects, one per line. If a start misses some, the store loses
// its identity and its epochs. The cluster then fills it as a new store, and waits for the
// old one where that may have had newer data.
//
// The list of a clean stop is exact. After a crash it may lack recent removals. The store
// then loses its identity only if it has no file at all, and the journal does not explain
// that.
//
// A store with several disks has no such list. Its catalog tells which objects are lost.

// A listing tells the store's own removals from files that somebody else has removed.
type listing struct {
	file sync.Mutex // held while the list is replaced or removed

	mu      sync.Mutex
	unknown bool                    // guarded by mu; the list is that of an earlier run
	listed  []sheep.ObjectID        // guarded by mu; the content of the list
	removed map[sheep.ObjectID]bool // guarded by mu; the store's removals since the last list
	before  map[sheep.ObjectID]bool // guarded by mu; its removals between the last two lists
}

// note records a removal by the store, and reports whether that may take the last listed object.
func (l *listing) note(id sheep.ObjectID) (last bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.removed == nil {
		l.removed = make(map[sheep.ObjectID]bool)
	}
	l.removed[id] = true
	_, listed := slices.BinarySearch(l.listed, id)
	return l.unknown || listed && len(l.removed)+len(l.before) >= len(l.listed) &&
		!slices.ContainsFunc(l.listed, func(id sheep.ObjectID) bool { return !l.removed[id] && !l.before[id] })
}

// unlist precedes a removal, and done follows it. A file may be gone before the journal has its
// removal. If that leaves no file, a start after a power cut would blame somebody else. So the
// list goes before its last object does, until saveNewNames writes the next one.
func (d *Disks) unlist(id sheep.ObjectID) (done func()) {
	if !d.listing.note(id) {
		return func() {}
	}
	d.listing.file.Lock()
	err := d.fs.Remove(namesFile)
	if err == nil {
		err = d.fs.SyncDir(".")
	}
	if ignoreMissing(err) != nil {
		d.log.Warn("the list of the objects could not be removed", "err", err)
	}
	d.renamed.Store(true)
	return d.listing.file.Unlock
}

// missing returns the listed objects that are not in there, which is sorted, and that the
// store has not removed. A running removal may appear among them until the next list.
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
	l.listed, l.before, l.removed, l.unknown = ids, l.removed, nil, false
}

// forget empties the listing for Format.
func (l *listing) forget() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.listed, l.removed, l.before = nil, nil, nil
}

// saveNames writes the list of objects. Files that somebody else has removed stay on it.
// It syncs the directory first, or after a power cut the list would name files that only
// the journal has.
func (d *Disks) saveNames() error {
	if d.catalog.Complete() {
		return nil
	}
	d.listing.file.Lock()
	defer d.listing.file.Unlock()
	ids, err := d.ids(0)
	if err == nil {
		err = d.syncNames()
	}
	if err != nil {
		return err
	}
	missing := slices.DeleteFunc(d.listing.missing(ids), d.table.isBad) // their files are in quarantine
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

// saveNewNames calls saveNames if objects have come or gone. It pauses so that listing
// takes at most one per cent of the time.
func (d *Disks) saveNewNames() {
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

// checkNames reports whether files are missing, so that the store must lose its identity.
func (d *Disks) checkNames(last lastUse) (another bool, err error) {
	if last == usedByC || d.catalog.Complete() { // C may have removed objects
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
	d.listing.unknown = true // nothing else runs yet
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

// removedLately returns the objects whose removal is in the journal. The list may still
// name them.
func (d *Disks) removedLately() (map[sheep.ObjectID]bool, error) {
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
