package store

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/checksum"
	"sheepdog/sheep/store/vfs"
)

// An object moves if its disk is draining, or if the ring prefers another disk that has
// room. The store copies the file under the object's mutex: reads go on, and writes wait.
// The catalog's record switches from the old file to the new one. Both have the same
// content and label, so the journal's records and the staged writes fit either.

// retryMoves is the wait before the store tries again to drain a disk.
const retryMoves = 10 * time.Second

// moves is the state of the background moves.
type moves struct {
	wake              chan struct{} // buffered
	requested, served atomic.Uint64 // passes
	done, total       atomic.Uint64 // objects of the latest pass
}

func (m *moves) request() {
	m.requested.Add(1)
	signal(m.wake)
}

// Moving reports whether objects are moving between the disks, and how many have moved.
func (d *Disks) Moving() (done, total uint64, moving bool) {
	m := &d.moves
	return m.done.Load(), m.total.Load(), m.served.Load() != m.requested.Load()
}

// moveLoop runs a pass after each request, and repeats it while a disk is draining.
func (d *Disks) moveLoop() {
	for {
		var retry <-chan time.Time
		if slices.ContainsFunc(d.working(), func(k *disk) bool { return !k.active() }) {
			retry = time.After(retryMoves)
		}
		select {
		case <-d.stop:
			return
		case <-d.moves.wake:
		case <-retry:
		}
		request := d.moves.requested.Load()
		d.movePass(request)
		d.moves.served.Store(request)
	}
}

// movePass moves the misplaced objects, until a newer request comes. It pauses as long as
// it works, so clients keep half of the disks' time.
func (d *Disks) movePass(request uint64) {
	ids := d.misplaced()
	d.moves.done.Store(0)
	d.moves.total.Store(uint64(len(ids)))
	stuck := make(map[*disk]*error)
	for _, id := range ids {
		began := time.Now()
		from, _ := d.locate(id)
		if err := d.rebalance(id); err != nil && from.draining.Load() {
			stuck[from] = new(fmt.Errorf("move %v: %w", id, err))
		}
		d.moves.done.Add(1)
		if !d.pause(time.Since(began)) || d.moves.requested.Load() != request {
			return
		}
	}
	for _, k := range d.working() {
		if k.stuck.Swap(stuck[k]) == nil && stuck[k] != nil {
			d.log.Error("a disk cannot be drained yet, and this node keeps trying", "disk", k.path, "err", *stuck[k])
		}
		d.drainTrash(k)
	}
	d.finishDrains()
}

// misplaced returns the objects that are not on their preferred disk, except the lost ones.
func (d *Disks) misplaced() []sheep.ObjectID {
	if !d.several.Load() {
		return nil
	}
	return slices.DeleteFunc(d.ids(0), func(id sheep.ObjectID) bool {
		k, _ := d.locate(id)
		return !k.works() || k.active() && slices.Index(d.preferred(id), k) == 0
	})
}

// rebalance moves an object to the best disk that has room.
func (d *Disks) rebalance(id sheep.ObjectID) error {
	o, err := d.lockObject(id)
	if err != nil {
		return err
	}
	defer d.unlockObject(o)
	f, err := d.openObject(o)
	if isMissing(err) {
		return nil
	}
	if err != nil {
		return d.noteUnreadable(id, err)
	}
	mark := nearFull
	if !f.disk.active() {
		mark = reserve
	}
	to, err := d.choose(id, func(k *disk) (err error) {
		if !k.active() {
			return errOthersFailed
		}
		if k != f.disk {
			_, err = d.ensureFree(k, mark, uint64(o.size))
		}
		return err
	})
	if err != nil || to == f.disk {
		return err
	}
	return d.move(o, to)
}

// noteUnreadable asks recovery for a new copy if err is an I/O error. It returns err.
func (d *Disks) noteUnreadable(id sheep.ObjectID, err error) error {
	if sheep.IsAny(err, sheep.ErrIO, checksum.ErrMismatch, io.ErrUnexpectedEOF) {
		d.unreadable.add(id)
	}
	return err
}

// escape moves o off its full disk, and reports whether another disk has taken it.
func (d *Disks) escape(o *object) bool {
	to, err := d.choose(o.id, func(k *disk) error {
		if k == o.file.disk {
			return sheep.ErrNoSpace
		}
		return d.admitNew(k, o.id, int(o.size))
	})
	return err == nil && d.move(o, to) == nil
}

// move puts the open file of o on another disk. It verifies the checksums on the way. The
// caller holds o.mu.
func (d *Disks) move(o *object, to *disk) error {
	return d.recopy(o, to, watchedReader{o.file, d, o.id}, o.size)
}

// recopy gives the open object o a new file on to, with size bytes of content. The caller holds o.mu.
func (d *Disks) recopy(o *object, to *disk, content io.ReaderAt, size uint32) error {
	if err := d.finishClones(o, true); err != nil {
		return err
	}
	old := o.file
	f, temp, err := d.makeSyncedFile(to, Copy{ID: o.id, Size: size, Epoch: o.epoch}, func(f vfs.File) error {
		if err := copySparse(f, content, int64(size)); err != nil {
			return err
		}
		if err := copyReserved(f, old, int64(o.size)); err != nil || old.strip == nil {
			return err
		}
		return d.copyStripState(f, old.strip)
	})
	if err != nil {
		return err
	}
	f.part, f.strip = old.part, old.strip
	if err := d.switchFile(o, f, temp, o.epoch); err != nil {
		return err
	}
	d.table.mu.Lock()
	d.table.setFile(o, f)
	o.size = size
	d.table.mu.Unlock()
	_ = old.Close() // its content no longer matters
	return nil
}

// A watchedReader passes the errors of an object's file to noteUnreadable.
type watchedReader struct {
	file  io.ReaderAt
	disks *Disks
	id    sheep.ObjectID
}

func (r watchedReader) ReadAt(p []byte, off int64) (int, error) {
	n, err := r.file.ReadAt(p, off)
	return n, r.disks.noteUnreadable(r.id, err)
}

// copyStripState gives f the label of st, and the space for its staged writes.
func (d *Disks) copyStripState(f vfs.File, st *strip) error {
	st.mu.RLock()
	defer st.mu.RUnlock()
	for _, w := range st.staged {
		if w.data == nil {
			continue
		}
		if err := f.Reserve(int64(w.Off), int64(w.Len)); err != nil {
			return err
		}
	}
	return d.writeLabel(f, st.label, st.serial)
}

// drainTrash moves the trash off k while k is draining. It drops what it cannot move,
// because the trash always yields to a lack of space.
func (d *Disks) drainTrash(k *disk) {
	for _, e := range d.trash.on(k) {
		if !k.draining.Load() || !d.pause(0) || d.enter() != nil {
			return
		}
		if err := errors.Join(d.copyTrashed(e), d.dropTrash(e)); err != nil {
			d.log.Warn("an object in the trash is lost with its disk", "oid", e.ID, "disk", k.path, "err", err)
		}
		d.leave()
	}
}

// copyTrashed copies the file of e to another disk, and points the index at the copy.
func (d *Disks) copyTrashed(e Trashed) error {
	old, size, err := d.openTrashed(e)
	if err != nil {
		return err
	}
	defer old.Close()
	c := Copy{ID: e.ID, Size: size, Epoch: e.Epoch}
	if e.part != wholeCopy {
		c.Strip = new(sheep.StripLabel)
		if *c.Strip, _, err = d.readLabel(old, e.part); err != nil {
			return err
		}
	}
	if e.disk, err = d.choose(e.ID, func(k *disk) error { return d.admitNew(k, e.ID, int(size)) }); err != nil {
		return err
	}
	return d.copyToTrash(e, c, old, size)
}
