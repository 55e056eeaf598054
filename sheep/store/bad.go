package store

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"sheepdog/sheep"
)

// An object is bad when a sync of its file failed: nobody can know what of it
// is on the disk. It answers sheep.ErrIO until it is made anew, from other
// copies or by a client, also after a restart: the file "damaged.list" names
// the bad objects, one per line. The journal does not: its records of the
// object go when others have been synced.
//
// table.bad has what the file has. The value is 0 while the object is bad;
// when it was made anew, or removed, it is a record not later than that, and
// when that record is checkpointed the object leaves the list. Should the node
// crash before, the object is bad again, which does no harm.

// errBad is what a bad object answers.
var errBad = fmt.Errorf("%w: a sync of the object failed before", sheep.ErrIO)

// isBad reports whether the object is bad.
func (t *table) isBad(id sheep.ObjectID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	replaced, listed := t.bad[id]
	return listed && replaced == 0
}

// Bad reports whether the object answers sheep.ErrIO until it is made anew.
func (s *Store) Bad(id sheep.ObjectID) bool { return s.table.isBad(id) }

// BadObjects returns all such objects, in no order.
func (s *Store) BadObjects() []sheep.ObjectID {
	t := &s.table
	t.mu.Lock()
	defer t.mu.Unlock()
	var ids []sheep.ObjectID
	for id, replaced := range t.bad {
		if replaced == 0 {
			ids = append(ids, id)
		}
	}
	return ids
}

// spoil makes o bad because a sync of its file f failed.
func (s *Store) spoil(o *object, f *objectFile, cause error) {
	s.listBad(o, f, cause)
	s.staging.drop(f.strip)
}

// listBad durably puts o on the list of bad objects, if f is still its file.
func (s *Store) listBad(o *object, f *objectFile, cause error) {
	t := &s.table
	t.mu.Lock()
	first := !o.bad.Load() && o.file == f
	if first {
		o.bad.Store(true)
		t.bad[o.id] = 0
		t.clean(o)
	}
	t.mu.Unlock()
	if first {
		s.log.Error("a sync failed: the object must be recovered from other copies", "oid", o.id, "err", cause)
		s.saveBadOrFail()
	}
}

// forgive takes off the list what was made anew by a record up to upTo, and is
// durable in place.
func (s *Store) forgive(upTo uint64) {
	t := &s.table
	changed := false
	t.mu.Lock()
	for id, replaced := range t.bad {
		if replaced != 0 && replaced <= upTo {
			delete(t.bad, id)
			changed = true
		}
	}
	t.mu.Unlock()
	if changed {
		s.saveBadOrFail()
	}
}

// saveBadOrFail is saveBad. If that is impossible the store must not go on:
// after a restart a bad object would pass for a good one.
func (s *Store) saveBadOrFail() {
	if err := s.saveBad(); err != nil {
		_ = s.journal.Fail(err) // everybody will see it
	}
}

// saveBad replaces the list of bad objects.
func (s *Store) saveBad() error {
	s.badFile.Lock()
	defer s.badFile.Unlock()
	s.table.mu.Lock()
	ids := make([]sheep.ObjectID, 0, len(s.table.bad))
	for id := range s.table.bad {
		ids = append(ids, id)
	}
	s.table.mu.Unlock()
	slices.Sort(ids)
	var list strings.Builder
	for _, id := range ids {
		fmt.Fprintln(&list, id)
	}
	return s.replaceFile(badFile, []byte(list.String()))
}

// loadBad reads the list of bad objects. The files that a clean stop has put aside take
// their places again: that they are missing must not pass for a removal. If there is another
// in its place, C has made the object anew since.
func (s *Store) loadBad(clean bool) error {
	b, err := readFile(s.fs, badFile, 64<<20)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	quarantined, err := s.quarantined()
	if err != nil {
		return err
	}
	anew := false
	for line := range strings.Lines(string(b)) {
		id, err := sheep.ParseObjectID(strings.TrimSuffix(line, "\n"))
		if err != nil {
			return fmt.Errorf("%s: %w", badFile, err)
		}
		there, err := s.fs.Exists(s.objectPath(id))
		if err != nil {
			return err
		}
		p, aside := quarantined[id]
		if clean && there && aside {
			anew = true
			continue
		}
		s.table.bad[id] = 0
		if aside && !there {
			s.parts.set(id, p)
			if err := s.fs.Rename(s.damagedPath(id), s.objectPath(id)); err != nil {
				return err
			}
		}
	}
	if anew {
		return s.saveBad()
	}
	return nil
}

// damagedPath returns where a clean stop puts the file of a bad object.
func (s *Store) damagedPath(id sheep.ObjectID) string {
	return damagedDir + "/" + s.parts.of(id).name(id)
}

// quarantined returns the files that quarantine has moved.
func (s *Store) quarantined() (map[sheep.ObjectID]part, error) {
	names, err := s.fs.List(damagedDir)
	if err != nil && !isMissing(err) {
		return nil, err
	}
	parts := make(map[sheep.ObjectID]part)
	for _, name := range names {
		if id, p, ok := parseName(name); ok {
			parts[id] = p
		}
	}
	return parts, nil
}

// quarantine moves the files of bad objects out of the object directory, since
// C does not know of them: for C the copies are missing. The list stays.
func (s *Store) quarantine() error {
	t := &s.table
	if len(t.bad) == 0 {
		return nil
	}
	if err := s.fs.Mkdir(damagedDir); err != nil {
		return err
	}
	for id := range t.bad {
		err := s.fs.Rename(s.objectPath(id), s.damagedPath(id))
		if err != nil && !isMissing(err) {
			return err
		}
	}
	return errors.Join(s.fs.SyncDir(damagedDir), s.fs.SyncDir(objectDir), s.fs.SyncDir("."))
}
