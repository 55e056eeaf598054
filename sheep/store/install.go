package store

import (
	"context"
	"errors"
	"fmt"
	"io"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/vfs"
)

// ErrSuperseded means that an object was written, made or removed while
// another copy of it was being installed.
var ErrSuperseded = errors.New("the object has changed meanwhile")

// A Copy describes the file that Install makes.
type Copy struct {
	ID    sheep.ObjectID
	Size  uint32            // of the file, in bytes
	Epoch sheep.Epoch       // the write epoch
	Strip *sheep.StripLabel // nil for a whole copy

	// LowPriority says that no client waits for the copy. A nearly full disk refuses it.
	LowPriority bool
}

// Install replaces the whole object, or makes it, size bytes long and last
// written in epoch, by what fill writes; the rest is zero. When it returns nil
// the object is durable. Until then, and after a crash in between, it is what
// it was before. If the object was changed since the call of Install, it loses
// and the error is ErrSuperseded.
func (s *Store) Install(ctx context.Context, c Copy, fill func(io.WriterAt) error) error {
	if err := s.install(ctx, c, fill); err != nil {
		return fmt.Errorf("install %v: %w", c.ID, err)
	}
	return nil
}

func (s *Store) install(ctx context.Context, c Copy, fill func(io.WriterAt) error) error {
	if err := s.enter(); err != nil {
		return err
	}
	o, _ := s.table.acquire(c.ID)
	s.table.mu.Lock()
	changes := o.changes
	s.table.mu.Unlock()
	s.leave() // filling may take long, and must not hold up Format
	s.copying.Add(int64(c.Size))
	defer s.copying.Add(-int64(c.Size))

	f, temp, err := s.prepare(c, fill)
	if err == nil {
		err = s.publishUnchanged(ctx, o, changes, c, f, temp)
	}
	s.table.release(o)
	return err
}

// prepare makes the file of an object under a temporary name, filled and
// durable.
func (s *Store) prepare(c Copy, fill func(io.WriterAt) error) (*objectFile, string, error) {
	if c.Size == 0 {
		return nil, "", fmt.Errorf("%w: no size", sheep.ErrInvalid)
	}
	if err := s.admitCopy(c); err != nil {
		return nil, "", err
	}
	var foreign error
	f, temp, err := s.makeFile(c, func(f vfs.File) error {
		if foreign = fill(&sparseWriter{f: f, size: int64(c.Size)}); foreign != nil {
			return foreign
		}
		return f.Sync()
	})
	if err != nil && foreign == nil {
		err = failure("prepare", c.ID, err)
	}
	return f, temp, err
}

// A sparseWriter writes into a new file and leaves out the zeroes, unless they may
// replace something.
type sparseWriter struct {
	f    vfs.File
	size int64
	end  int64 // of what has been written
}

func (w *sparseWriter) WriteAt(p []byte, off int64) (int, error) {
	end := off + int64(len(p))
	if off < 0 || end > w.size {
		return 0, fmt.Errorf("%w: %d bytes at %d of %d", sheep.ErrInvalid, len(p), off, w.size)
	}
	var err error
	if off < w.end {
		err = vfs.WritePieces(w.f, p, off)
	} else {
		err = writeSparse(w.f, p, off)
	}
	if err != nil {
		return 0, diskError(err)
	}
	w.end = max(w.end, end)
	return len(p), nil
}

// publishUnchanged calls publish if the object's count of changes is still changes.
func (s *Store) publishUnchanged(ctx context.Context, o *object, changes uint64, c Copy, f *objectFile, temp string) error {
	if err := s.enter(); err != nil {
		return s.abandon(f, temp, err)
	}
	defer s.leave()
	o.mu.Lock()
	defer o.mu.Unlock()
	s.table.mu.Lock()
	superseded := o.changes != changes
	s.table.mu.Unlock()
	if superseded {
		return s.abandon(f, temp, ErrSuperseded)
	}
	return s.publish(ctx, o, c, f, temp)
}

// publish durably makes f, a synced file of makeFile, the file of o. The caller holds o.mu.
//
// A replay must not apply the old file's records to the new one, so settleOld comes first.
// An old file under another name goes last. A crash may leave both: see dropDuplicate.
func (s *Store) publish(ctx context.Context, o *object, c Copy, f *objectFile, temp string) error {
	if err := s.settleOld(ctx, o); err != nil {
		return s.abandon(f, temp, err)
	}
	if err := s.fs.Rename(temp, f.part.path(o.id)); err != nil {
		return s.abandon(f, temp, diskError(nameless(err)))
	}
	err := s.syncNames()
	if err == nil && s.parts.of(o.id) != f.part {
		err = s.removeReplaced(o)
	}
	if err != nil {
		return errors.Join(err, f.Close())
	}
	s.swap(o, f, c.Size, c.Epoch, false)
	s.table.installed(o)
	s.saveIfForgiven(o.id)
	return nil
}

// removeReplaced durably removes the old file of o, if there is one. The store fails if
// that file stays, because the next start might prefer it to the new one.
func (s *Store) removeReplaced(o *object) error {
	switch err := s.unlink(o); {
	case isMissing(err):
		return nil
	case err != nil:
		return s.journal.Fail(err)
	}
	return s.syncNames()
}

// settleOld makes the records of o unnecessary. The caller holds o.mu.
func (s *Store) settleOld(ctx context.Context, o *object) error {
	f, err := s.openObject(o)
	missing := isMissing(err)
	s.table.mu.Lock()
	if err != nil && !missing && !o.bad.Load() && !errors.Is(err, errLabel) {
		s.table.mu.Unlock()
		return failure("open", o.id, err)
	}
	live := o.touched.Load() >= s.journal.Tail() && o.touched.Load() > 0
	upTo := s.journal.Last()
	s.table.mu.Unlock()
	if !live {
		return nil
	}
	if f != nil {
		if err := f.Sync(); err != nil {
			s.spoil(o, f, err) // it is about to be replaced
		}
	}
	if err := s.syncNames(); err != nil {
		return err
	}
	r := journal.Record{Kind: journal.Settled, ID: o.id, Arg: upTo}
	seq, err := s.journal.Append(&r)
	if err != nil {
		return err
	}
	return s.journal.Wait(ctx, seq)
}

// installed notes that the new file of o is durable, name and all.
func (t *table) installed(o *object) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o.writers.Add(-1)
	t.clean(o)
}

// saveIfForgiven takes an installed object off the list of bad ones.
func (s *Store) saveIfForgiven(id sheep.ObjectID) {
	s.table.mu.Lock()
	_, listed := s.table.bad[id]
	delete(s.table.bad, id)
	s.table.mu.Unlock()
	if listed {
		s.saveBadOrFail()
	}
}
