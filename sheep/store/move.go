package store

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/vfs"
)

// An object moves if its drive is draining, or if the ring prefers another drive that has
// room. The store copies the file under the object's mutex: reads go on, and writes wait.
// The catalog's record switches from the old file to the new one. Both have the same
// content and label, so the journal's records and the staged writes fit either.

// retryMoves is the wait before the store tries again to drain a drive.
const retryMoves = 10 * time.Second

// moves is the state of the background moves.
type moves struct {
	wake              chan struct{} // buffered
	requested, served atomic.Uint64 // passes
	done, total       atomic.Uint64 // objects of the latest pass
}

func (m *moves) request() {
	m.requested.Add(1)
	wait.Signal(m.wake)
}

// Moving reports whether objects are moving between the drives, and how many have moved.
func (dm *driveManager) Moving() (done, total uint64, moving bool) {
	m := &dm.moves
	return m.done.Load(), m.total.Load(), m.served.Load() != m.requested.Load()
}

// moveLoop runs a pass after each request, and repeats it while a drive is draining.
func (dm *driveManager) moveLoop() {
	for {
		var retry <-chan time.Time
		if slices.ContainsFunc(dm.drives.Working(), func(d *drives.Drive) bool { return !d.Active() }) {
			retry = time.After(retryMoves)
		}
		select {
		case <-dm.jobs.Stopping():
			return
		case <-dm.moves.wake:
		case <-retry:
		}
		request := dm.moves.requested.Load()
		dm.movePass(request)
		dm.moves.served.Store(request)
	}
}

// movePass moves the misplaced objects, until a newer request comes. It pauses as long as
// it works, so clients keep half of the drives' time.
func (dm *driveManager) movePass(request uint64) {
	ids := dm.drives.Misplaced()
	dm.moves.done.Store(0)
	dm.moves.total.Store(uint64(len(ids)))
	stuck := make(map[*drives.Drive]error)
	for _, id := range ids {
		began := time.Now()
		from, _ := dm.drives.Locate(id)
		if err := dm.rebalance(id); err != nil && from.Draining() {
			stuck[from] = fmt.Errorf("move %v: %w", id, err)
		}
		dm.moves.done.Add(1)
		if !dm.jobs.Pause(time.Since(began)) || dm.moves.requested.Load() != request {
			return
		}
	}
	for _, d := range dm.drives.Working() {
		if d.SetStuck(stuck[d]) {
			dm.log.Error("a drive cannot be drained yet, and this node keeps trying", "disk", d.Path, "err", stuck[d])
		}
		dm.trasher.drainTrash(d)
	}
	dm.finishDrains()
}

// rebalance moves an object to the best drive that has room.
func (dm *driveManager) rebalance(id sheep.ObjectID) error {
	o, err := dm.objects.lock(id)
	if err != nil {
		return err
	}
	defer dm.objects.unlock(o)
	f, err := dm.objects.open(o)
	if vfs.IsMissing(err) {
		return nil
	}
	if err != nil {
		return dm.bad.noteUnreadable(id, err)
	}
	to, err := dm.drives.Choose(id, func(d *drives.Drive) (err error) {
		if !d.Active() {
			return drives.ErrOthersFailed
		}
		if d != f.Drive {
			err = dm.space.AdmitMove(d, uint64(o.size), !f.Drive.Active())
		}
		return err
	})
	if err != nil || to == f.Drive {
		return err
	}
	return dm.objects.move(o, to)
}

// escape moves o off its full drive, and reports whether another drive has taken it.
func (ob *objects) escape(o *object) bool {
	to, err := ob.drives.Choose(o.id, func(d *drives.Drive) error {
		if d == o.file.Drive {
			return sheep.ErrNoSpace
		}
		return ob.space.AdmitNew(d, o.id, int(o.size))
	})
	return err == nil && ob.move(o, to) == nil
}

// move puts the open file of o on another drive. It verifies the checksums on the way. The
// caller holds o.mu.
func (ob *objects) move(o *object, to *drives.Drive) error {
	return ob.recopy(o, to, watchedReader{o.file, ob.bad, o.id}, o.size)
}

// recopy gives the open object o a new file on to, with size bytes of content. The caller holds o.mu.
func (ob *objects) recopy(o *object, to *drives.Drive, content io.ReaderAt, size uint32) error {
	if err := ob.lazy.finish(o, true); err != nil {
		return err
	}
	old := o.file
	f, temp, err := ob.files.MakeSynced(to, Copy{ID: o.id, Size: size, Epoch: o.epoch}, func(f vfs.File) error {
		if err := vfs.CopySparse(f, content, int64(size)); err != nil {
			return err
		}
		if err := vfs.CopyReserved(f, old, int64(o.size)); err != nil || old.Strip == nil {
			return err
		}
		return cmp.Or(old.Strip.Reserve(f), ob.files.WriteLabel(f, old.Strip.Label(), old.Strip.Serial()))
	})
	if err != nil {
		return err
	}
	f.Part, f.Strip = old.Part, old.Strip
	if err := ob.switchFile(o, f, temp, o.epoch); err != nil {
		return err
	}
	ob.drives.Catalog.MarkDurable(o.id)
	ob.table.mu.Lock()
	ob.table.setFile(o, f)
	o.size = size
	ob.table.mu.Unlock()
	_ = old.Close() // its content no longer matters
	return nil
}

// A watchedReader passes the errors of an object's file to noteUnreadable.
type watchedReader struct {
	file io.ReaderAt
	bad  *badList
	id   sheep.ObjectID
}

func (r watchedReader) ReadAt(p []byte, off int64) (int, error) {
	n, err := r.file.ReadAt(p, off)
	return n, r.bad.noteUnreadable(r.id, err)
}

// admitWrite returns nil if the drive has space for w, or the file has allocated the range
// already. A repair may use the reserve. If only another drive has space, o moves there and
// gets a new open file.
func (ob *objects) admitWrite(o *object, w *sheep.Write, repair bool) error {
	f, n := o.file, int64(len(w.Data))
	if w.Allocate {
		n = int64(w.Zero)
	}
	if n == 0 {
		return nil
	}
	err := ob.space.AdmitOverwrite(f.Drive, o.id, n, f.Reflinked, repair)
	if err == nil {
		return nil
	}
	if dense, derr := f.Dense(int64(w.Off), n); derr == nil && dense || ob.escape(o) || ob.space.AdmitMetadata(f.Drive, o.id, uint64(n)) {
		return nil
	}
	return err
}
