package store

import (
	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
)

// When the process is killed, the page cache keeps its unsynced direct writes. The replay must
// not undo them with older records: if all nodes were killed, no flush could report that.
//
// So the parts of a deferred direct write that such records may cover are logged too. A record
// of a creation covers everything. The write then waits until a sync has retired that record.

// A footprint says which parts of an object a replay may overwrite.
type footprint struct {
	chunks   uint64 // bit i stands for the i-th 64th of the object
	creation uint64 // the record that makes the file anew, or 0
}

// chunkSize returns the bytes of a chunk of a file of size bytes.
func chunkSize(size uint32) uint32 { return (size-1)/64 + 1 }

func (o *object) chunkSize() uint32 { return chunkSize(o.size) }

// chunksOf returns the chunks of o that w touches.
func (o *object) chunksOf(w *sheep.Write) uint64 {
	first, last := w.Off/o.chunkSize(), (w.Off+w.Len()-1)/o.chunkSize()
	return 2<<last - 1<<first
}

// replays reports whether a replay would apply the record seq of o.
func (d *Disks) replays(o *object, seq uint64) bool {
	return seq > o.retired.Load() && seq >= d.journal.Tail()
}

// logSynced tells the replay that the file of o durably has the records up to upTo.
func (d *Disks) logSynced(o *object, upTo uint64) (uint64, error) {
	seq, err := d.journal.Append(&journal.Record{Kind: journal.Synced, ID: o.id, Arg: upTo})
	if err == nil {
		o.retired.Store(upTo) // a concurrent sync may lower it, which is safe
	}
	return seq, err
}

// noteLogged adds a write to the footprint, before its record is appended. The caller holds o.mu.
func (d *Disks) noteLogged(o *object, w *sheep.Write) {
	if !d.replays(o, o.logged.Load()) {
		o.footprint.chunks = 0
	}
	o.footprint.chunks |= o.chunksOf(w)
}

// logOverlap logs the parts of a direct write that lie in the footprint. The caller holds o.mu,
// and has applied w.
func (d *Disks) logOverlap(o *object, w *sheep.Write) error {
	if !d.replays(o, o.logged.Load()) {
		return nil
	}
	for pos, n := uint32(0), uint32(0); pos < w.Len(); pos += n {
		off := w.Off + pos
		n = min(w.Len()-pos, o.chunkSize()-off%o.chunkSize(), journal.MaxData)
		if o.footprint.chunks&(1<<(off/o.chunkSize())) == 0 {
			continue
		}
		r := journal.Record{Kind: journal.Zero, ID: o.id, Epoch: o.epoch, Off: off, Arg: uint64(n)}
		if w.Zero == 0 {
			r.Kind, r.Arg, r.Data = journal.Write, 0, w.Data[pos:pos+n]
		}
		seq, err := d.journal.Append(&r)
		if err != nil {
			return err
		}
		o.assumeRecordsUpTo(seq)
	}
	return nil
}
