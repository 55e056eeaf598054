package store

import (
	"container/list"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/store/checksum"
	"sheepdog/sheep/store/overlay"
	"sheepdog/sheep/store/vfs"
)

// An object is the state in memory of an object in use.
//
// mu serialises changes. A change goes to the file first and then to the journal, so
// records have the order of the changes. The table's mutex guards the other fields, except
// the atomic ones. file, size and epoch change only under both mutexes, so either is
// enough to read them.
type object struct {
	id sheep.ObjectID

	mu        sync.Mutex
	intent    uint64    // guarded by mu; the record that put the object into the intent log or raised its epoch
	stream    stream    // guarded by mu
	footprint footprint // guarded by mu

	file  *objectFile // nil if the object is not open, or does not exist
	size  uint32
	epoch sheep.Epoch
	bad   atomic.Bool // a sync failed: the content is unknown

	pins    atomic.Int32 // callers that keep the object in the table; grows only under the table's mutex
	writers atomic.Int32 // changes under way
	changes uint64       // changes begun so far

	dirtySince uint64        // the first record whose effect may not be durable in the file; 0 for none
	logged     atomic.Uint64 // upper bound of the last record with content
	touched    atomic.Uint64 // upper bound of the last record that a caller may wait for
	retired    atomic.Uint64 // a replay skips the records up to this one
	unlogged   atomic.Uint64 // the chunks that direct writes have changed, while direct is set
	direct     bool          // the file was written without a record
	attrDirty  bool          // the attribute is not durable
	nameDirty  bool          // the name is not durable

	used *list.Element // in table.used if file is not nil
}

// Locks are taken in this order: changing, the gate, an object's mutex, spills.mu, a strip's
// mutexes, the table's mutex. No holder of the table's mutex waits for the disk.

// An objectFile is the open file of a whole copy or of a strip.
type objectFile struct {
	*checksum.File
	overlay *overlay.File // below the checksums
	disk    *disk
	part    part
	strip   *strip // nil for a whole copy
	shared  bool   // it shared extents with another file when it was opened or made

	createdBy atomic.Uint64 // the record of the creation, if the file got its name unsynced
}

// newObjectFile puts an overlay on file. The caller adds the checksums.
func (d *Disks) newObjectFile(file vfs.File, k *disk) *objectFile {
	f := &objectFile{disk: k}
	f.overlay = d.overlays.Wrap(file, f.mayHold)
	return f
}

// mayHold admits overwrites of the file's own data to the overlay, because these need no
// space. A file system that always copies on write takes it from the reserve, which must
// be untouched. The writes of a strip have been in memory already.
func (f *objectFile) mayHold(off, n int64) bool {
	return f.strip == nil && !f.shared && f.disk.room.Load() > 0 && f.disk.works() && f.HasData(off, n)
}

// evictable reports whether the object is unused and wholly durable, so that the table may
// forget it.
func (o *object) evictable(durable uint64) bool {
	return o.pins.Load() == 0 && !o.unsynced() && o.touched.Load() <= durable
}

// unsynced reports whether the disk may lack a change of o. The caller holds the table's mutex.
func (o *object) unsynced() bool { return o.contentUnsynced() || o.checksumsDirty() }

// contentUnsynced is unsynced without the checksums.
func (o *object) contentUnsynced() bool {
	return o.dirtySince != 0 || o.direct || o.attrDirty || o.nameDirty
}

// lockObject begins a call that needs the object for itself. unlockObject ends the call.
func (d *Disks) lockObject(id sheep.ObjectID) (*object, error) {
	if err := d.enter(); err != nil {
		return nil, err
	}
	o, _ := d.table.acquire(id)
	o.mu.Lock()
	return o, nil
}

func (d *Disks) unlockObject(o *object) {
	if o.file != nil {
		o.pins.Add(-1) // an open object stays in the table, so this needs no lock
	} else {
		d.table.release(o)
	}
	o.mu.Unlock()
	d.closeExcess()
	d.leave()
}

// release unpins an object, and closes files if too many are open.
func (d *Disks) release(o *object) {
	d.table.release(o)
	d.closeExcess()
}

// closeExcess closes files if too many are open.
func (d *Disks) closeExcess() {
	excess, far := d.table.excess()
	if !excess || d.table.evict() {
		return
	}
	// Dirty files need a sync first.
	if far {
		d.syncOld()
	} else {
		d.wakeFlusher()
	}
}

// openObject returns the file of o, and opens it if necessary. The caller holds o.mu.
func (d *Disks) openObject(o *object) (*objectFile, error) {
	if o.file != nil {
		if o.bad.Load() {
			return nil, errBad
		}
		if err := o.file.disk.Tripped(); err != nil {
			return nil, err
		}
		return o.file, nil
	}
	t := &d.table
	o.assumeRecordsUpTo(d.journal.Last())
	if t.isBad(o.id) {
		o.bad.Store(true)
		return nil, errBad
	}
	info, f, err := d.openFile(o.id)
	if err == nil {
		d.staging.attach(o.id, f)
	} else if isMissing(err) {
		d.staging.drop(d.staging.of(o.id))
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if isMissing(err) {
		o.assumeRecordsUpTo(t.removed[o.id])
	}
	if t.setFile(o, f); f != nil && t.outdated[o.id] {
		delete(t.outdated, o.id)
		if t.mark(o, d.started); d.started { // the replay ends with a sync in any case
			o.unlogged.Store(allChunks)
		}
	}
	o.size, o.epoch = info.Size, info.WriteEpoch
	return f, err
}

// assumeRecordsUpTo sets the upper bound of all records of o.
func (o *object) assumeRecordsUpTo(seq uint64) {
	o.logged.Store(seq)
	o.touched.Store(seq)
}

// openFile opens the file of an object with its checksums and its label.
func (d *Disks) openFile(id sheep.ObjectID) (Info, *objectFile, error) {
	outdated := d.table.isOutdated(id) // first, because resetIfOutdated may run meanwhile
	file, k, err := d.openNamed(id)
	if err != nil {
		return Info{}, nil, err
	}
	f := d.newObjectFile(file, k)
	f.part = d.partOf(id)
	info, err := readInfo(file)
	if err == nil {
		f.File, err = checksum.Open(f.overlay, info.Size, d.era)
	}
	if err == nil {
		f.shared, err = file.Shared()
	}
	if err == nil && outdated {
		f.Reset()
	}
	if err == nil && f.part != wholeCopy {
		st := &strip{id: id}
		st.label, st.serial, err = d.readLabel(f, f.part)
		f.strip, st.saved = st, st.label
	}
	if err != nil {
		return Info{}, nil, errors.Join(err, file.Close())
	}
	return info, f, nil
}

func readInfo(f vfs.File) (Info, error) {
	size, err := f.Size()
	if err != nil {
		return Info{}, err
	}
	if size > math.MaxUint32 {
		return Info{}, fmt.Errorf("object of %d bytes", size)
	}
	info := Info{Size: uint32(size)}
	attr, err := f.Attr(epochAttr)
	if len(attr) == 4 {
		info.WriteEpoch = sheep.Epoch(binary.LittleEndian.Uint32(attr))
	}
	return info, err
}

// openWhole is openObject for callers that need a whole copy.
func (d *Disks) openWhole(o *object) (*objectFile, error) {
	f, err := d.openObject(o)
	if err == nil && f.strip != nil {
		return nil, errIsStrip
	}
	return f, err
}
