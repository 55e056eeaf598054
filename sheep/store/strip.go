package store

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
)

// A strip changes in two steps, so that a write which reached too few nodes can be
// undone. Stage logs the write and keeps it in memory (stage.go). Apply puts it into the
// file once all nodes have logged it (apply.go). A checkpoint moves the writes that are
// still staged from the journal to a spill file (spill.go).

var (
	errIsStrip = fmt.Errorf("%w: this node has a strip, not a whole copy", sheep.ErrIO)
	errIsWhole = fmt.Errorf("%w: this node has a whole copy, not a strip", sheep.ErrIO)
)

// A strip is the state in memory of one strip's file. It lives while the file is open or
// has staged writes.
type strip struct {
	id sheep.ObjectID

	// serial is a random number that tells this file from the object's earlier and later
	// ones. Records carry it, so a replay never applies them to another file.
	serial uint64

	stable sheep.StripVersion // the newest version that Apply has logged; guarded by the object's mutex

	// mu also covers the content of the file. Checkpoints take it, so its holder must
	// not wait for the journal.
	mu      sync.RWMutex
	label   sheep.StripLabel
	staged  []stagedWrite // ascending by version, all after label.Applied
	dropped bool          // the file was replaced, removed or marked bad, and its staged writes are gone

	saving sync.Mutex       // taken before mu
	saved  sheep.StripLabel // what the file's attribute says
}

func (st *strip) currentLabel() sheep.StripLabel {
	st.mu.RLock()
	defer st.mu.RUnlock()
	return st.label
}

// find returns where the write v is or belongs in st.staged. The caller holds mu.
func (st *strip) find(v sheep.StripVersion) (i int, found bool) {
	return slices.BinarySearchFunc(st.staged, v, func(w stagedWrite, v sheep.StripVersion) int {
		return w.Version.Compare(v)
	})
}

// upTo returns the staged writes that are not after v. The caller holds mu.
func (st *strip) upTo(v sheep.StripVersion) []stagedWrite {
	i, found := st.find(v)
	if found {
		i++
	}
	return st.staged[:i]
}

func (st *strip) record(kind journal.Kind, v sheep.StripVersion) journal.Record {
	return journal.Record{Kind: kind, ID: st.id, Serial: st.serial, Version: v}
}

// openStrip is openObject for callers that need a strip.
func (d *Disks) openStrip(o *object) (*objectFile, error) {
	f, err := d.openObject(o)
	if err == nil && f.strip == nil {
		return nil, errIsWhole
	}
	return f, err
}

// CreateStrip makes a strip of size bytes that is zero except for w. It replaces any file
// of the object. The call waits for the disk, because a crash must leave the strip complete
// and labelled, or absent.
func (d *Disks) CreateStrip(id sheep.ObjectID, size uint32, epoch sheep.Epoch, label sheep.StripLabel, w *sheep.Write) (Commit, error) {
	o, err := d.lockForWrite(id, w)
	if err != nil {
		return Commit{}, fmt.Errorf("create %v: %w", id, err)
	}
	defer d.unlockObject(o)
	return d.create(o, Copy{ID: id, Size: size, Epoch: epoch, Strip: &label}, w)
}

// Strip returns the label and the staged writes of a strip, ascending by version, as they
// were at one moment. The error is sheep.ErrNoObject if the object has no file. It is
// sheep.ErrIO for a whole copy and for a bad strip, whose last known label comes with it.
func (d *Disks) Strip(id sheep.ObjectID) (sheep.StripLabel, []sheep.StagedWrite, error) {
	o, err := d.lockObject(id)
	if err != nil {
		return sheep.StripLabel{}, nil, err
	}
	defer d.unlockObject(o)
	f, err := d.openStrip(o)
	if err != nil {
		return d.lastLabel(o), nil, failure("look at", id, err)
	}
	if err := d.checkSameFileLocked(o); errors.Is(err, sheep.ErrIO) {
		return d.lastLabel(o), nil, err
	} else if err != nil {
		return sheep.StripLabel{}, nil, err
	}
	st := f.strip
	st.mu.RLock()
	defer st.mu.RUnlock()
	if d.table.isBad(id) { // a failed sync may just have dropped the staged writes
		return st.label, nil, failure("look at", id, errBad)
	}
	var staged []sheep.StagedWrite
	for _, w := range st.staged {
		staged = append(staged, w.StagedWrite)
	}
	return st.label, staged, nil
}

// lastLabel returns the label of a bad strip, or the zero label. The caller holds o.mu.
func (d *Disks) lastLabel(o *object) sheep.StripLabel {
	if d.partOf(o.id) == wholeCopy {
		return sheep.StripLabel{}
	}
	if o.file != nil {
		return o.file.strip.currentLabel()
	}
	_, f, err := d.openFile(o.id)
	if err != nil {
		return sheep.StripLabel{}
	}
	defer f.Close()
	return f.strip.label
}

// ReadStrip is Read for a strip of size bytes. It lays the staged writes up to the version
// upTo over the file, and returns the label that the file had during the read.
func (d *Disks) ReadStrip(id sheep.ObjectID, size uint32, upTo sheep.StripVersion, p []byte, off uint32) (label sheep.StripLabel, err error) {
	err = d.withFile(id, func(f *objectFile) error {
		st := f.strip
		if st == nil {
			return errIsWhole
		}
		st.mu.RLock()
		defer st.mu.RUnlock()
		if st.dropped {
			return os.ErrClosed
		}
		label = st.label
		if err := f.read(size, p, off); err != nil {
			return err
		}
		for _, w := range st.upTo(upTo) {
			w.overlay(p, off)
		}
		return nil
	})
	return label, err
}

// Void sets the fields Void and Trash of a strip's label. They are durable when the Commit
// is. Void works on a full disk.
func (d *Disks) Void(id sheep.ObjectID, v sheep.StripVersion, trash sheep.FamilyID) (Commit, error) {
	o, err := d.lockObject(id)
	if err != nil {
		return Commit{}, err
	}
	defer d.unlockObject(o)
	f, err := d.openStrip(o)
	if err := errors.Join(err, d.journal.Err()); err != nil {
		return Commit{}, failure("void", id, err)
	}
	newIntent := d.table.begin(o, false)
	f.strip.setVoid(v, trash)
	r := f.strip.record(journal.VoidStrip, v)
	r.Arg = uint64(trash)
	c, err := d.record(o, &r, newIntent, false, true)
	if err != nil {
		return Commit{}, fmt.Errorf("void %v: %w", id, err)
	}
	return c, nil
}

func (st *strip) setVoid(v sheep.StripVersion, trash sheep.FamilyID) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.label.Void, st.label.Trash = v, trash
}
