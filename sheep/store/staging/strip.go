package staging

import (
	"os"
	"slices"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/wire"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/vfs"
)

// A Strip is the state in memory of one strip's file. It lives while the file is open or
// has staged writes.
type Strip struct {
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

// NewStrip returns the strip of a file that has this label and this serial number.
func NewStrip(id sheep.ObjectID, label sheep.StripLabel, serial uint64) *Strip {
	return &Strip{id: id, serial: serial, label: label, saved: label}
}

// Serial returns the number that tells the strip's file from the object's other ones.
func (st *Strip) Serial() uint64 { return st.serial }

// Label returns the present label.
func (st *Strip) Label() sheep.StripLabel {
	st.mu.RLock()
	defer st.mu.RUnlock()
	return st.label
}

// SaveLabel calls save, unless the label is the one of its last successful call. applied says
// whether writes have been applied since then.
func (st *Strip) SaveLabel(save func(label sheep.StripLabel, applied bool) error) error {
	st.saving.Lock()
	defer st.saving.Unlock()
	label := st.Label()
	if label == st.saved {
		return nil
	}
	if err := save(label, label.Applied != st.saved.Applied); err != nil {
		return err
	}
	st.saved = label
	return nil
}

// State returns the label and the staged writes, ascending by version, as they are at one moment.
func (st *Strip) State() (label sheep.StripLabel, staged []sheep.StagedWrite) {
	st.mu.RLock()
	defer st.mu.RUnlock()
	for _, w := range st.staged {
		staged = append(staged, w.StagedWrite)
	}
	return st.label, staged
}

// Read has readFile fill p, which starts at off, and lays the staged writes up to upTo over it. It
// returns the label that the file had meanwhile. The error is os.ErrClosed if st was dropped.
func (st *Strip) Read(p []byte, off uint32, upTo sheep.StripVersion, readFile func() error) (sheep.StripLabel, error) {
	st.mu.RLock()
	defer st.mu.RUnlock()
	if st.dropped {
		return sheep.StripLabel{}, os.ErrClosed
	}
	if err := readFile(); err != nil {
		return st.label, err
	}
	for _, w := range st.upTo(upTo) {
		w.overlay(p, off)
	}
	return st.label, nil
}

// Reserve takes the space for the staged data in f, a copy of the strip's file.
func (st *Strip) Reserve(f vfs.File) error {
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
	return nil
}

// Stabilize notes that v is about to be applied, so that Area.Admit refuses the versions up to it.
// It returns false if st has reached v or knows nothing of its term. The caller holds the
// object's mutex.
func (st *Strip) Stabilize(v sheep.StripVersion) bool {
	if !st.awaits(v) {
		return false
	}
	if v.After(st.stable) {
		st.stable = v
	}
	return true
}

// find returns where the write v is or belongs in st.staged. The caller holds mu.
func (st *Strip) find(v sheep.StripVersion) (i int, found bool) {
	return slices.BinarySearchFunc(st.staged, v, func(w stagedWrite, v sheep.StripVersion) int {
		return w.Version.Compare(v)
	})
}

// upTo returns the staged writes that are not after v. The caller holds mu.
func (st *Strip) upTo(v sheep.StripVersion) []stagedWrite {
	i, found := st.find(v)
	if found {
		i++
	}
	return st.staged[:i]
}

// awaits reports whether st belongs to the term of v and has not reached v.
func (st *Strip) awaits(v sheep.StripVersion) bool {
	st.mu.RLock()
	defer st.mu.RUnlock()
	inTerm := st.label.Applied.Term == v.Term || st.label.Void.Term == v.Term ||
		slices.ContainsFunc(st.staged, func(w stagedWrite) bool { return w.Version.Term == v.Term })
	return inTerm && v.After(st.label.Applied)
}

// SetVoid sets the fields Void and Trash of the label.
func (st *Strip) SetVoid(v sheep.StripVersion, trash sheep.FamilyID) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.label.Void, st.label.Trash = v, trash
}

// Record returns a record of the journal about the version v of st.
func (st *Strip) Record(kind journal.Kind, v sheep.StripVersion) journal.Record {
	return journal.Record{Kind: kind, ID: st.id, Serial: st.serial, Version: v}
}

// StageRecord returns the record for the piece of w that begins at w.Data[pos].
func (st *Strip) StageRecord(v sheep.StripVersion, w *sheep.Write, pos int) (r journal.Record, last bool) {
	r = st.Record(journal.Stage, v)
	end := min(pos+journal.MaxData, len(w.Data))
	r.Off, r.Arg, r.Data = w.Off, uint64(pos)<<32|uint64(w.Len()), w.Data[pos:end]
	return r, end == len(w.Data)
}

// A stagedWrite is a staged write with its data.
type stagedWrite struct {
	sheep.StagedWrite
	Origin
	data *wire.Buffer // from staging.buffers; nil for zeroes
}

// An Origin says where a restart would find a staged write.
type Origin struct {
	Seq   uint64     // in the journal, at this record or later
	spill *spillFile // in this file instead, if it is not nil
}

func (w *stagedWrite) write() *sheep.Write {
	out := sheep.Write{Off: w.Off, Zero: w.Len}
	if w.data != nil {
		out.Data, out.Zero = w.data.B, 0
	}
	return &out
}

// overlay applies w to p, which holds the strip's bytes from off on.
func (w *stagedWrite) overlay(p []byte, off uint32) {
	shift := int64(w.Off) - int64(off)
	from, to := max(shift, 0), min(shift+int64(w.Len), int64(len(p)))
	switch {
	case from >= to:
	case w.data == nil:
		clear(p[from:to])
	default:
		copy(p[from:to], w.data.B[from-shift:])
	}
}
