package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strconv"

	"sheepdog/sheep"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// The file of a bad object may have missed its latest writes. The journal has the small ones,
// and the copy may be the last one. So a checkpoint moves the records of bad objects into a
// file in missedDir before it frees them. reinstate.go applies them.
//
// Such a file is a series of extents, one for each object. An extent has the object's records,
// each behind its sequence number in eight little-endian bytes. It ends with their CRC-32C.

const (
	missedDir  = "missed"
	missedFile = "missed.index" // the missedWrites of all bad objects, in the format of the drive list

	// missedAttr marks a list of bad objects that missedFile describes. Earlier versions write
	// the list alone.
	missedAttr = "user.sheep.missed"

	// replacementAttr has the Serial of the missedWrites whose file this one replaces. A crash
	// may leave the object on the list, and the records must not go into the new file.
	replacementAttr = "user.sheep.replaces"
)

// allChunks is the set of all 64 chunks of an object: see footprint.
const allChunks = math.MaxUint64

// missedWrites says what the file of a bad object may lack. The table's mutex guards it.
type missedWrites struct {
	Serial  uint64   `json:"serial"`  // random
	Doubt   uint64   `json:"doubt"`   // the chunks that may lack a write without a record
	Last    uint64   `json:"last"`    // later records belong to no answered change
	Kept    uint64   `json:"kept"`    // Extents has the records up to this one
	Begun   bool     `json:"begun"`   // Extents has the writes of the spill files
	Extents []extent `json:"extents"` // the oldest first

	applying bool // the store is reinstating the object
}

// An extent is a part of a file in missedDir.
type extent struct {
	File string `json:"file"`
	Off  int64  `json:"off"`
	Len  int    `json:"len"`
}

// noteMissed precedes the listing of a bad object. The caller holds mu.
func (t *table) noteMissed(id sheep.ObjectID, doubt uint64) {
	m := t.missed[id]
	switch replaced, listed := t.bad[id]; {
	case m == nil && listed && replaced == 0:
		return // all of it is in doubt already
	case m == nil || replaced != 0 && !m.applying:
		m = &missedWrites{Serial: rand.Uint64(), Last: max(t.journal.Last(), t.journal.Written())}
		t.missed[id] = m
	}
	m.Doubt |= doubt
	t.missedUnsaved = true
	t.badUnsaved.Store(true)
}

// supersedesMissed reports whether r has removed or remade a bad object after it became bad. What the
// old file has missed is void then. The caller holds mu.
func (t *table) supersedesMissed(r *journal.Record) bool {
	m := t.missed[r.ID]
	if m == nil || r.Seq <= m.Last || r.Kind != journal.Create && r.Kind != journal.Remove {
		return false
	}
	m.Extents, m.Kept, m.Begun = nil, m.Last, true
	t.noteMissed(r.ID, allChunks)
	return true
}

// missedBy returns a copy of what the object has missed. Without a record of that, all of the
// object is in doubt.
func (t *table) missedBy(id sheep.ObjectID) missedWrites {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m := t.missed[id]; m != nil {
		return *m
	}
	return missedWrites{Doubt: allChunks}
}

// changedMissed returns a copy of all missedWrites, or nil if missedFile has them. The caller
// holds mu.
func (t *table) changedMissed() map[sheep.ObjectID]missedWrites {
	if !t.missedUnsaved {
		return nil
	}
	t.missedUnsaved = false
	all := make(map[sheep.ObjectID]missedWrites, len(t.missed))
	for id, m := range t.missed {
		all[id] = *m
	}
	return all
}

// loadMissed reads missedFile, after the list of bad objects.
func (bl *badList) loadMissed(last storedir.LastUse) error {
	t := bl.table
	described, err := bl.dir.HasMark(storedir.BadFile, missedAttr)
	if !described || last == storedir.UsedByC {
		t.missedUnsaved = true
		return errors.Join(err, bl.save())
	}
	if err := bl.dir.LoadJSON(missedFile, &t.missed); err != nil {
		bl.log.Warn("bad objects cannot be caught up from the journal", "err", err)
	}
	maps.DeleteFunc(t.missed, func(id sheep.ObjectID, _ *missedWrites) bool { return !t.isBad(id) })
	return nil
}

// markReplacement durably gives replacementAttr to the new file f, if the object is bad.
func (bl *badList) markReplacement(id sheep.ObjectID, f vfs.File) error {
	if !bl.table.isBad(id) {
		return nil
	}
	if err := cmp.Or(f.SetAttr(replacementAttr, bl.table.missedBy(id).mark()), f.Sync()); err != nil {
		return drives.Classify(err)
	}
	return nil
}

func (m missedWrites) mark() []byte { return binary.LittleEndian.AppendUint64(nil, m.Serial) }

// keepMissed makes the bad objects independent of the spill files, and of the journal's records
// up to UpTo. The caller holds syncer.checkpoints. After an error the journal must fail.
func (bl *badList) keepMissed(upTo uint64) error {
	t := bl.table
	due := make(map[sheep.ObjectID]missedWrites)
	t.mu.Lock()
	for id, m := range t.missed {
		if t.bad[id] == 0 && (m.Kept < min(m.Last, upTo) || !m.Begun) {
			due[id] = *m
		}
	}
	t.mu.Unlock()
	if len(due) == 0 {
		return nil
	}
	extents, err := bl.writeMissed(due, upTo)
	if err != nil {
		bl.log.Error("the journal's writes to bad objects cannot be kept", "objects", len(due), "err", err)
	}
	t.mu.Lock()
	for id, was := range due {
		if m := t.missed[id]; m != nil && m.Serial == was.Serial {
			if m.Kept, m.Begun = max(m.Kept, min(m.Last, upTo)), true; err != nil {
				m.Doubt = allChunks
			} else if e, ok := extents[id]; ok {
				m.Extents = append(m.Extents, e)
			}
		}
	}
	t.missedUnsaved = true
	t.mu.Unlock()
	return bl.save()
}

// writeMissed durably writes the records that due lacks into a new file.
func (bl *badList) writeMissed(due map[sheep.ObjectID]missedWrites, upTo uint64) (map[sheep.ObjectID]extent, error) {
	records, err := bl.gatherMissed(due, upTo)
	if err != nil || len(records) == 0 {
		return nil, err
	}
	name, size := path.Join(missedDir, strconv.FormatUint(rand.Uint64(), 16)), int64(0)
	extents := make(map[sheep.ObjectID]extent, len(records))
	for _, id := range slices.Sorted(maps.Keys(records)) {
		records[id] = storedir.AppendSum(records[id])
		extents[id] = extent{name, size, len(records[id])}
		size += int64(len(records[id]))
	}
	return extents, bl.dir.Spares.RetryIfFull(func() error {
		if err := errors.Join(bl.dir.FS.Mkdir(missedDir), bl.dir.FS.SyncDir(".")); err != nil {
			return err
		}
		return vfs.ReplaceFile(bl.dir.FS, name, os.O_CREATE|os.O_TRUNC, func(f vfs.File) (err error) {
			for _, id := range slices.Sorted(maps.Keys(records)) {
				if _, err = bl.dir.Spares.Writer(f).WriteAt(records[id], extents[id].Off); err != nil {
					break
				}
			}
			return err
		})
	})
}

// gatherMissed returns the content of the next extent of each object, without the checksum.
func (bl *badList) gatherMissed(due map[sheep.ObjectID]missedWrites, upTo uint64) (map[sheep.ObjectID][]byte, error) {
	records := make(map[sheep.ObjectID][]byte)
	add := func(r *journal.Record) {
		records[r.ID] = r.Append(binary.LittleEndian.AppendUint64(records[r.ID], r.Seq))
	}
	err := bl.spills.Scan(func(r *journal.Record) {
		if m, ok := due[r.ID]; ok && !m.Begun {
			add(r)
		}
	})
	if err != nil {
		return nil, err
	}
	err = bl.table.journal.Scan(upTo, func(r journal.Record) {
		if m, ok := due[r.ID]; r.Kind == journal.Void {
			clear(records)
		} else if ok && m.Kept < r.Seq && r.Seq <= m.Last {
			add(&r)
		}
	})
	return records, err
}

// readMissed returns the records of extents.
func (bl *badList) readMissed(extents []extent) (records []journal.Record, err error) {
	for _, e := range extents {
		f, err := bl.dir.FS.Open(e.File, 0)
		if err != nil {
			return nil, err
		}
		b := make([]byte, e.Len)
		_, err = f.ReadAt(b, e.Off)
		b, ok := storedir.CutSum(b)
		if err = errors.Join(err, f.Close()); err != nil || !ok {
			return nil, errors.Join(fmt.Errorf("%s is damaged at offset %d", e.File, e.Off), err)
		}
		for len(b) > 8 {
			r, n, err := journal.DecodeRecord(b[8:])
			if err != nil {
				return nil, err
			}
			r.Seq, b = binary.LittleEndian.Uint64(b), b[8+n:]
			records = append(records, r)
		}
	}
	return records, nil
}

// removeUnusedMissed removes the files whose objects are no longer listed. The caller holds
// syncer.checkpoints. A file that stays does no harm.
func (bl *badList) removeUnusedMissed() {
	used := make(map[string]bool)
	bl.table.mu.Lock()
	for _, m := range bl.table.missed {
		for _, e := range m.Extents {
			used[path.Base(e.File)] = true
		}
	}
	bl.table.mu.Unlock()
	if names, _ := bl.dir.FS.List(missedDir); len(names) > len(used) {
		_ = vfs.RemoveMatching(bl.dir.FS, missedDir, func(name string) bool { return !used[name] })
	}
}
