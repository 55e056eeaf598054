package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"

	"sheepdog/sheep"
	"sheepdog/sheep/store/checksum"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/vfs"
)

// The store builds each new file under a temporary name and then renames it. So a reader
// finds the old object or the whole new one. The next start deletes the temporary files
// that a crash has left.

// create makes the file c with the content w, in place of any other. The caller holds o.mu.
func (d *Disks) create(o *object, c Copy, w *sheep.Write) (commit Commit, err error) {
	if err = checkRange(w, c.Size); err == nil {
		err = d.onAnyDisk(o.id, func(k *disk) error {
			if err := d.admitNew(k, o.id, len(w.Data)); err != nil {
				return err
			}
			if was, _ := d.locate(o.id); c.Strip != nil || d.partOf(o.id) != wholeCopy || was != k && was != d.nowhere {
				commit, err = d.createSynced(k, o, c, w)
			} else {
				commit, err = d.createLogged(k, o, c, w)
			}
			return err
		})
	}
	if err != nil {
		return Commit{}, fmt.Errorf("create %v: %w", o.id, err)
	}
	return commit, nil
}

// createSynced makes the file as Install does: it is durable before it gets its name.
// Only the entry in the intent log is left to the Commit.
func (d *Disks) createSynced(k *disk, o *object, c Copy, w *sheep.Write) (Commit, error) {
	f, temp, err := d.makeSyncedFile(k, c, func(f vfs.File) error {
		return writeSparse(f, w.Data, int64(w.Off))
	})
	if err != nil {
		return Commit{}, diskError(err)
	}
	if err := d.publish(context.Background(), o, c, f, temp); err != nil {
		return Commit{}, err
	}
	d.table.begin(o, false)
	return d.record(o, &journal.Record{Kind: journal.Touched, ID: o.id, Epoch: c.Epoch}, true, false, true)
}

// createLogged makes a whole copy. Little data goes into a record, from which a replay
// makes the file again. With more data the Commit syncs the file and its name.
func (d *Disks) createLogged(k *disk, o *object, c Copy, w *sheep.Write) (Commit, error) {
	data, off := trimZeroes(w.Data, w.Off)
	_, err := d.openObject(o)
	fresh := isMissing(err)
	f, temp, err := d.makeFile(k, c, func(f vfs.File) error {
		if err := writeSparse(f, data, int64(off)); err != nil || fresh {
			return err
		}
		// The new name may reach the disk before the record does. An empty file must
		// not replace the old object then.
		return cmp.Or(f.Sync(), d.markReplacement(o.id, f))
	})
	if err != nil {
		return Commit{}, diskError(err)
	}
	r := journal.Record{Kind: journal.Create, ID: o.id, Epoch: c.Epoch, Off: off, Arg: uint64(c.Size), Data: data}
	if len(data) > journal.MaxData {
		r = journal.Record{Kind: journal.Touched, ID: o.id, Epoch: c.Epoch}
	}
	return d.publishUnsynced(o, c, f, temp, &r)
}

// publishUnsynced makes f, a file of makeFile, the whole copy of o, and logs r. If r is a
// Touched record, the Commit syncs the file and its name.
func (d *Disks) publishUnsynced(o *object, c Copy, f *objectFile, temp string, r *journal.Record) (Commit, error) {
	k, direct := f.disk, r.Kind == journal.Touched
	if err := k.rename(temp, d.pathOn(k, o.id, wholeCopy)); err != nil {
		return Commit{}, d.abandon(f, temp, diskError(k.notMissing(err)))
	}
	f.createdBy.Store(math.MaxUint64) // until the record exists
	d.swap(o, f, c.Size, c.Epoch, direct)
	d.table.addIntent(o.id)
	commit, err := d.record(o, r, true, direct, true)
	if err == nil {
		f.createdBy.Store(commit.seq)
	}
	if !direct {
		o.footprint = footprint{creation: commit.seq}
	}
	return commit, err
}

// swap makes f the file of o, and drops the old file with its staged writes. f has its
// final name already, or is nil after a removal. The caller holds o.mu and ends the
// change, as after table.begin.
func (d *Disks) swap(o *object, f *objectFile, size uint32, epoch sheep.Epoch, direct bool) {
	if f != nil {
		d.catalog.Set(o.id, f.disk.entry(f.part, epoch))
	} else {
		d.catalog.Delete(o.id)
	}
	d.staging.drop(d.staging.of(o.id))
	if old := d.table.replace(o, f, size, epoch, direct); old != nil {
		_ = old.Close() // its content no longer matters
	}
}

// makeFile makes the file c under a temporary name, which it returns.
func (d *Disks) makeFile(k *disk, c Copy, fill func(vfs.File) error) (*objectFile, string, error) {
	temp := d.tempPath(k, c.ID)
	file, err := k.fs.Open(temp, os.O_CREATE|os.O_EXCL)
	if err != nil {
		return nil, "", k.notMissing(err)
	}
	f := d.newObjectFile(file, k)
	f.File = checksum.New(f.overlay, c.Size, d.era)
	err = f.Truncate(int64(c.Size))
	if err == nil {
		err = f.SetAttr(epochAttr, encodeEpoch(c.Epoch))
	}
	if err == nil && c.Strip != nil {
		f.part = stripPart(c.Strip.Index)
		f.strip = &strip{id: c.ID, serial: rand.Uint64(), label: *c.Strip, saved: *c.Strip}
		err = d.writeLabel(f, *c.Strip, f.strip.serial)
	}
	if err == nil {
		err = fill(f)
	}
	if err != nil {
		return nil, "", d.abandon(f, temp, err)
	}
	return f, temp, nil
}

// makeSyncedFile is makeFile for a file that is durable, with its checksums, on return.
func (d *Disks) makeSyncedFile(k *disk, c Copy, fill func(vfs.File) error) (*objectFile, string, error) {
	f, temp, err := d.makeFile(k, c, fill)
	if err != nil {
		return nil, "", err
	}
	if err := errors.Join(f.Save(), f.Sync()); err != nil {
		return nil, "", d.abandon(f, temp, err)
	}
	return f, temp, nil
}

// abandon closes and removes a file of makeFile, and returns cause.
func (d *Disks) abandon(f *objectFile, temp string, cause error) error {
	return errors.Join(cause, f.Close(), ignoreMissing(f.disk.fs.Remove(temp)))
}

// trimZeroes cuts blocks of zeroes off both ends of p, which goes into an empty file at
// off.
func trimZeroes(p []byte, off uint32) ([]byte, uint32) {
	for len(p) > 0 {
		n := min(blockSize-int(off%blockSize), len(p))
		if !isZero(p[:n]) {
			break
		}
		p, off = p[n:], off+uint32(n)
	}
	for len(p) > 0 {
		n := (int(off%blockSize)+len(p)-1)%blockSize + 1
		n = min(n, len(p))
		if !isZero(p[len(p)-n:]) {
			break
		}
		p = p[:len(p)-n]
	}
	return p, off
}

// zeroes is what blocks of zeroes are compared with; never written.
var zeroes [blockSize]byte

func isZero(p []byte) bool { return bytes.Equal(p, zeroes[:len(p)]) }

// writeSparse writes p into a file that is empty there, leaving holes for
// whole blocks of zeroes.
func writeSparse(f vfs.File, p []byte, off int64) error {
	for len(p) > 0 {
		n, zero := run(p, off)
		if !zero {
			if err := vfs.WritePieces(f, p[:n], off); err != nil {
				return err
			}
		}
		p, off = p[n:], off+int64(n)
	}
	return nil
}

// run returns the length of the longest prefix of p whose blocks are all zero or all
// non-zero.
func run(p []byte, off int64) (n int, zero bool) {
	for n < len(p) {
		m := min(blockSize-int((off+int64(n))%blockSize), len(p)-n)
		z := isZero(p[n : n+m])
		if n > 0 && z != zero {
			break
		}
		zero = z
		n += m
	}
	return n, zero
}
