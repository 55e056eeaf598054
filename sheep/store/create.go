package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/vfs"
)

// create makes the file c with the content w, in place of any other. The caller holds o.mu.
func (s *Store) create(o *object, c Copy, w *sheep.Write) (commit Commit, err error) {
	if err = checkRange(w, c.Size); err == nil {
		err = s.admitNew(o.id, len(w.Data))
	}
	switch {
	case err != nil:
	case c.Strip != nil || s.parts.of(o.id) != wholeCopy:
		commit, err = s.createSynced(o, c, w)
	default:
		commit, err = s.createLogged(o, c, w)
	}
	if err != nil {
		return Commit{}, fmt.Errorf("create %v: %w", o.id, err)
	}
	return commit, nil
}

// createSynced makes the file as Install does: it is durable before it gets its name.
// Only the entry in the intent log is left to the Commit.
func (s *Store) createSynced(o *object, c Copy, w *sheep.Write) (Commit, error) {
	f, temp, err := s.makeFile(c, func(f vfs.File) error {
		if err := writeSparse(f, w.Data, int64(w.Off)); err != nil {
			return err
		}
		return f.Sync()
	})
	if err != nil {
		return Commit{}, diskError(err)
	}
	if err := s.publish(context.Background(), o, c, f, temp); err != nil {
		return Commit{}, err
	}
	s.table.begin(o, false)
	return s.record(o, &journal.Record{Kind: journal.Touched, ID: o.id, Epoch: c.Epoch}, true, false, true)
}

// createLogged makes a whole copy. Little data goes into a record, from which a replay
// makes the file again. With more data the Commit syncs the file and its name.
func (s *Store) createLogged(o *object, c Copy, w *sheep.Write) (Commit, error) {
	data, off := trimZeroes(w.Data, w.Off)
	direct := len(data) > journal.MaxData
	_, err := s.openObject(o)
	fresh := isMissing(err)
	f, temp, err := s.makeFile(c, func(f vfs.File) error {
		if err := writeSparse(f, data, int64(off)); err != nil || fresh {
			return err
		}
		// The new name may reach the disk before the record does. An empty file must
		// not replace the old object then.
		return f.Sync()
	})
	if err != nil {
		return Commit{}, diskError(err)
	}
	if err := s.fs.Rename(temp, wholeCopy.path(o.id)); err != nil {
		return Commit{}, s.abandon(f, temp, diskError(nameless(err)))
	}
	s.swap(o, f, c.Size, c.Epoch, direct)
	s.table.heat(o.id)
	r := journal.Record{Kind: journal.Create, ID: o.id, Epoch: c.Epoch, Off: off, Arg: uint64(c.Size), Data: data}
	if direct {
		r = journal.Record{Kind: journal.Touched, ID: o.id, Epoch: c.Epoch}
	}
	return s.record(o, &r, true, direct, true)
}

// swap makes f, which has the object's name by now, or nil if it was removed,
// the file of o. The caller holds o.mu, and ends the change with record.
func (s *Store) swap(o *object, f *objectFile, size uint32, epoch sheep.Epoch, direct bool) {
	s.renamed.Store(true)
	p := wholeCopy
	if f != nil {
		p = f.part
	}
	s.parts.set(o.id, p)
	s.staging.drop(s.staging.of(o.id))
	if old := s.table.replace(o, f, size, epoch, direct); old != nil {
		_ = old.Close() // nobody will see what it holds
	}
}

// makeFile makes the file c under a temporary name, which it returns.
func (s *Store) makeFile(c Copy, fill func(vfs.File) error) (*objectFile, string, error) {
	temp := s.tempPath(c.ID)
	file, err := s.fs.Open(temp, os.O_CREATE|os.O_EXCL)
	if err != nil {
		return nil, "", nameless(err)
	}
	f := &objectFile{File: file}
	err = f.Truncate(int64(c.Size))
	if err == nil {
		err = f.SetAttr(epochAttr, encodeEpoch(c.Epoch))
	}
	if err == nil && c.Strip != nil {
		f.part = stripPart(c.Strip.Index)
		f.strip = &strip{id: c.ID, serial: rand.Uint64(), label: *c.Strip, saved: *c.Strip}
		err = s.writeLabel(f, *c.Strip, f.strip.serial)
	}
	if err == nil {
		err = fill(f)
	}
	if err != nil {
		return nil, "", s.abandon(f, temp, err)
	}
	return f, temp, nil
}

// abandon closes and removes a file of makeFile, and returns cause.
func (s *Store) abandon(f *objectFile, temp string, cause error) error {
	return errors.Join(cause, f.Close(), s.fs.Remove(temp))
}

// nameless hides that a file could not be made because its directory is gone,
// which must not pass for an object that does not exist.
func nameless(err error) error {
	if isMissing(err) {
		return fmt.Errorf("%w: %v", sheep.ErrIO, err)
	}
	return err
}

// trimZeroes cuts blocks of zeroes off both ends of what is to be written into
// an empty file.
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

// run returns the length of the longest beginning of p that is either blocks
// of zeroes or blocks of something else.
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
