package store

import (
	"container/list"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/vfs"
)

// An object is what the store keeps in memory of an object in use.
//
// Changes of one object are made one after the other, under mu: apply to the
// file, then append to the journal. So records are in the order in which the
// file was changed. The other fields are guarded by the table's mutex; file,
// size and epoch are only changed by who holds both.
type object struct {
	id sheep.ObjectID

	mu     sync.Mutex
	intent uint64 // guarded by mu; the record that names the object in its present epoch

	file  *objectFile // nil if the object is not open, or does not exist
	size  uint32
	epoch sheep.Epoch
	bad   atomic.Bool // a sync failed: the content is unknown

	pins    atomic.Int32 // callers that use the object; it stays in the table
	writers atomic.Int32 // changes under way
	changes uint64       // changes begun so far

	dirtySince uint64        // the file may lack the effect of this record and later ones on the disk; 0 if it does not
	logged     atomic.Uint64 // the newest record of a change of content, or a later one
	touched    atomic.Uint64 // the newest record of any kind, or a later one
	direct     bool          // the file was written without a record
	attrDirty  bool          // the attribute is not durable
	nameDirty  bool          // the name is not durable

	used *list.Element // in table.used if file is not nil
}

// An objectFile is the open file of a whole copy or of a strip.
type objectFile struct {
	vfs.File
	part  part
	strip *strip // nil for a whole copy
}

// settled reports whether the object can be forgotten: the disk has all.
func (o *object) settled(durable uint64) bool {
	return o.pins.Load() == 0 && o.dirtySince == 0 && !o.direct && !o.attrDirty && !o.nameDirty &&
		o.touched.Load() <= durable
}

// A table holds the objects in use, with their open files.
type table struct {
	journal    *journal.Journal // set once, before the first use
	maxIntents int

	// These change under mu. Every write reads them without it.
	handles     atomic.Int64 // how many files may stay open
	open        atomic.Int64 // used.Len()
	intentsFull atomic.Bool  // the intent log has twice its size, because it could evict nothing

	mu      countedMutex
	objects map[sheep.ObjectID]*object
	used    list.List                 // of *object with an open file, the latest first
	dirty   map[*object]struct{}      // those with dirtySince set
	direct  map[*object]struct{}      // those with direct set
	removed map[sheep.ObjectID]uint64 // removed objects that the journal may name, with the record
	bad     map[sheep.ObjectID]uint64 // see bad.go

	buried   map[sheep.ObjectID]sheep.Epoch // tombstones, see removals.go
	reburied bool                           // they are not what the list has
	healed   sheep.Epoch                    // the cluster is healed for: later removals leave tombstones

	intents     map[sheep.ObjectID]*list.Element
	intentOrder list.List // of sheep.ObjectID, the latest first
}

// A countedMutex counts its acquisitions. All requests share the table's mutex, so a test
// bounds how often one write takes it.
type countedMutex struct {
	sync.Mutex
	locks uint64
}

func (m *countedMutex) Lock() {
	m.Mutex.Lock()
	m.locks++
}

func (t *table) init(cfg Config) {
	t.maxIntents = cfg.MaxIntents
	t.handles.Store(int64(cfg.Handles))
	t.objects = make(map[sheep.ObjectID]*object)
	t.dirty = make(map[*object]struct{})
	t.direct = make(map[*object]struct{})
	t.removed = make(map[sheep.ObjectID]uint64)
	t.bad = make(map[sheep.ObjectID]uint64)
	t.buried = make(map[sheep.ObjectID]sheep.Epoch)
	t.intents = make(map[sheep.ObjectID]*list.Element)
	t.used.Init()
	t.intentOrder.Init()
}

// acquire returns the object id, pinned, and its file if it is open and good.
func (t *table) acquire(id sheep.ObjectID) (*object, *objectFile) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o := t.objects[id]
	if o == nil {
		o = &object{id: id}
		t.objects[id] = o
	}
	o.pins.Add(1)
	if o.used != nil {
		t.used.MoveToFront(o.used)
	}
	if o.bad.Load() {
		return o, nil
	}
	return o, o.file
}

// release gives back what acquire returned.
func (t *table) release(o *object) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o.pins.Add(-1)
	if o.pins.Load() == 0 && o.file == nil && t.objects[o.id] == o {
		delete(t.objects, o.id)
	}
}

// excess reports whether too many files are open, and whether more than twice the limit.
func (t *table) excess() (some, far bool) {
	open, limit := t.open.Load(), t.handles.Load()
	return open > limit, open > 2*limit
}

// evict closes files that were not used lately and need no sync, until there
// is no excess. It reports whether that succeeded.
func (t *table) evict() bool {
	var files []*objectFile
	t.mu.Lock()
	durable := t.journal.Durable()
	for e, tries := t.used.Back(), 64; e != nil && t.open.Load() > t.handles.Load() && tries > 0; tries-- {
		o := e.Value.(*object)
		e = e.Prev()
		if o.settled(durable) {
			files = append(files, o.file)
			t.setFile(o, nil)
			delete(t.objects, o.id)
		}
	}
	fits := t.open.Load() <= t.handles.Load()
	t.mu.Unlock()
	for _, f := range files {
		_ = f.Close() // everything was synced
	}
	return fits
}

// setFile changes the open file of o. The caller holds mu.
func (t *table) setFile(o *object, f *objectFile) {
	o.file = f
	switch {
	case f != nil && o.used == nil:
		o.used = t.used.PushFront(o)
	case f == nil && o.used != nil:
		t.used.Remove(o.used)
		o.used = nil
	}
	t.open.Store(int64(t.used.Len()))
}

// openObject returns the file of o, and opens it if necessary. The caller holds o.mu.
func (s *Store) openObject(o *object) (*objectFile, error) {
	if o.file != nil {
		if o.bad.Load() {
			return nil, errBad
		}
		return o.file, nil
	}
	t := &s.table
	o.assumeRecordsUpTo(s.journal.Last())
	if t.isBad(o.id) {
		o.bad.Store(true)
		return nil, errBad
	}
	info, f, err := s.openFile(o.id)
	if err == nil {
		s.staging.attach(o.id, f)
	} else if isMissing(err) {
		s.staging.drop(s.staging.of(o.id))
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if isMissing(err) {
		o.assumeRecordsUpTo(t.removed[o.id])
	}
	t.setFile(o, f)
	o.size, o.epoch = info.Size, info.WriteEpoch
	return f, err
}

// assumeRecordsUpTo bounds the records of an object that the table had forgotten.
func (o *object) assumeRecordsUpTo(seq uint64) {
	o.logged.Store(seq)
	o.touched.Store(seq)
}

// openFile opens the file of an object and reads what is known of it.
func (s *Store) openFile(id sheep.ObjectID) (Info, *objectFile, error) {
	p := s.parts.of(id)
	file, err := s.fs.Open(p.path(id), 0)
	if err != nil {
		return Info{}, nil, err
	}
	f := &objectFile{File: file, part: p}
	size, err := f.Size()
	var attr []byte
	if err == nil {
		attr, err = f.Attr(epochAttr)
	}
	if err == nil && p != wholeCopy {
		st := &strip{id: id}
		st.label, st.serial, err = s.readLabel(f, p)
		f.strip, st.saved = st, st.label
	}
	if err == nil && size > math.MaxUint32 {
		err = fmt.Errorf("object of %d bytes", size)
	}
	if err != nil {
		return Info{}, nil, errors.Join(err, f.Close())
	}
	info := Info{Size: uint32(size)}
	if len(attr) == 4 {
		info.WriteEpoch = sheep.Epoch(binary.LittleEndian.Uint32(attr))
	}
	return info, f, nil
}

// begin notes that o is about to be changed. The caller holds o.mu, and calls
// finish. It reports whether the intent log did not name the object.
func (t *table) begin(o *object, direct bool) (cold bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o.writers.Add(1)
	o.changes++
	t.mark(o, direct)
	return t.touch(o.id)
}

// beginLogged is begin for a change whose record exists. It leaves the intent log alone.
func (t *table) beginLogged(o *object) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o.writers.Add(1)
	o.changes++
	t.mark(o, false)
}

// mark notes that the file of o will not be what is on the disk.
func (t *table) mark(o *object, direct bool) {
	if o.dirtySince == 0 {
		o.dirtySince = t.journal.Last() + 1
		t.dirty[o] = struct{}{}
	}
	if direct {
		o.direct = true
		t.direct[o] = struct{}{}
	}
}

// finish ends the change that begin began. seq is its record, or 0, and content says whether
// that record has the new content. The caller holds o.mu.
func (t *table) finish(o *object, seq uint64, content bool) {
	defer o.writers.Add(-1) // last: a reader that sees no writer also sees the records
	if seq == 0 {
		return
	}
	o.touched.Store(seq)
	if content {
		o.logged.Store(seq)
	}
	if o.file == nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.removed[o.id] = seq
	}
}

// replace makes f, nil if the object was removed, the file of o, forgetting
// all that concerned the old one, which it returns. Otherwise it is begin, but
// leaves the intent log alone.
func (t *table) replace(o *object, f *objectFile, size uint32, epoch sheep.Epoch, direct bool) (old *objectFile) {
	t.mu.Lock()
	defer t.mu.Unlock()
	old = o.file
	t.clean(o)
	if _, listed := t.bad[o.id]; listed {
		t.bad[o.id] = t.journal.Last() + 1
	}
	o.size, o.epoch = size, epoch
	o.bad.Store(false)
	t.setFile(o, f)
	o.writers.Add(1)
	o.changes++
	if f != nil {
		t.unbury(o.id)
		t.mark(o, direct)
		o.attrDirty, o.nameDirty = true, true
	}
	return old
}

// clean notes that the disk has all of o.
func (t *table) clean(o *object) {
	o.dirtySince, o.direct, o.attrDirty, o.nameDirty = 0, false, false, false
	delete(t.dirty, o)
	delete(t.direct, o)
}

// closeAll closes all files and forgets the objects. Who has one pinned finds
// it changed.
func (t *table) closeAll() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	var err error
	for _, o := range t.objects {
		if o.file != nil {
			err = errors.Join(err, o.file.Close())
		}
		o.changes++
		t.clean(o)
		t.setFile(o, nil)
	}
	clear(t.objects)
	return err
}

// isMissing reports whether the object does not exist, rather than that the
// disk failed.
func isMissing(err error) bool { return errors.Is(err, os.ErrNotExist) }
