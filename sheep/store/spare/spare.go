// Package spare sets space aside on a drive.
//
// Other programs may fill the drive completely. The node must then still save its records
// and replay its journal. Spare files with allocated blocks reserve the space for that.
// The store turns a spare file into a small file by a rename, so no other program can take
// the space. For other needs it removes spare files. It makes them again when the drive has
// space.
package spare

import (
	"errors"
	"io"
	"log/slog"
	"os"
	"strconv"
	"sync"

	"sheepdog/sheep/store/vfs"
)

const (
	// Size is the size of a spare file in bytes.
	Size = 1 << 20

	// extra are for small files. The other spare files are for a replay or a spill.
	extra = 8

	// drivePart is the part of the drive that spare files take at most.
	drivePart = 20
)

// A Pool has the spare files of the store directory, or of one drive. All methods may be called
// concurrently.
type Pool struct {
	fs      vfs.FS // set once, like the next three
	dir     string
	log     *slog.Logger
	reclaim func(n uint64) bool

	mu    sync.Mutex
	names []string // guarded by mu
	next  int      // guarded by mu; the number of the next file
	spent bool     // guarded by mu; the log has reported the present shortage
}

// New returns an empty pool for the directory dir. Before it spends a file it calls reclaim,
// which frees n bytes of the trash and reports whether it has freed any.
func New(fs vfs.FS, dir string, log *slog.Logger, reclaim func(n uint64) bool) *Pool {
	return &Pool{fs: fs, dir: dir, log: log, reclaim: reclaim}
}

// Open finds the spare files of the last run.
func (p *Pool) Open() error {
	names, err := p.fs.List(p.dir)
	if vfs.IsMissing(err) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, name := range names {
		n, err := strconv.Atoi(name)
		if err != nil {
			continue
		}
		name = p.dir + "/" + name
		size, err := vfs.FileSize(p.fs, name)
		if err != nil {
			return err
		}
		if size != Size { // a crash came while it was made
			if err := p.fs.Remove(name); err != nil {
				return err
			}
			continue
		}
		p.names = append(p.names, name)
		p.next = max(p.next, n+1)
	}
	return nil
}

// Fill makes spare files while room returns nil, until they cover need bytes and the small files.
// It reports whether they do, or have their share of the drive. The store works without them, so
// errors are only logged.
func (p *Pool) Fill(need int64, room func() error) bool {
	total, _, err := p.fs.Space()
	if err != nil {
		return false
	}
	want := min(int((need+Size-1)/Size)+extra, int(total/drivePart/Size))
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.names) >= want {
		p.spent = false
		return true
	}
	err = p.fs.Mkdir(p.dir)
	for err == nil && len(p.names) < want && room() == nil {
		name := p.dir + "/" + strconv.Itoa(p.next)
		if err = p.make(name); err == nil {
			p.names = append(p.names, name)
			p.next++
		}
	}
	if err != nil && !vfs.IsFull(err) {
		p.log.Warn("room for a full drive cannot be set aside", "err", err)
	}
	return len(p.names) >= want
}

func (p *Pool) make(name string) error {
	f, err := p.fs.Open(name, os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return err
	}
	if err = errors.Join(f.Allocate(Size), f.Close()); err != nil {
		return errors.Join(err, p.fs.Remove(name))
	}
	return nil
}

// Bytes returns the space that the spare files have now.
func (p *Pool) Bytes() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return uint64(len(p.names)) * Size
}

// Lend frees one spare file, unless only those for small files are left. It reports whether it has.
func (p *Pool) Lend() bool { return p.use(extra, p.fs.Remove) }

// RemoveAll removes the spare files and their directory, as far as it can.
func (p *Pool) RemoveAll() {
	_ = vfs.EmptyDir(p.fs, p.dir)
	_ = p.fs.Remove(p.dir)
}

// ReplaceFile is vfs.ReplaceFile for a small file. On a full drive it uses a spare file, so fill
// must set the file's size.
func (p *Pool) ReplaceFile(name string, fill func(vfs.File) error) error {
	replace := func(flag int) error { return vfs.ReplaceFile(p.fs, name, flag, fill) }
	const create = os.O_CREATE | os.O_TRUNC
	err := replace(create)
	for vfs.IsFull(err) && p.reclaim(Size) {
		err = replace(create)
	}
	for vfs.IsFull(err) && p.take(name+vfs.TempSuffix) {
		if err = replace(0); vfs.IsFull(err) { // the directory needs room, too
			err = replace(create)
		}
	}
	for vfs.IsFull(err) && p.Release() { // a full XFS refuses even the rename of a spare file
		err = replace(create)
	}
	return err
}

// take gives the name temp to a spare file. It reports whether there was one.
func (p *Pool) take(temp string) bool {
	return p.use(0, func(name string) error { return p.fs.Rename(name, temp) })
}

// Release frees some of the trash, or else one spare file. It reports whether it freed
// anything.
func (p *Pool) Release() bool { return p.reclaim(Size) || p.use(0, p.fs.Remove) }

// use spends a spare file if there are more than keep.
func (p *Pool) use(keep int, spend func(name string) error) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.names) <= keep {
		return false
	}
	if !p.spent {
		p.spent = true
		p.log.Error("the drive is full: this node lives on the room that it has set aside; free some space", "MiB", len(p.names))
	}
	last := len(p.names) - 1
	if err := spend(p.names[last]); err != nil {
		if !vfs.IsFull(err) {
			p.log.Error("room that was set aside cannot be used", "err", err)
		}
		return false
	}
	p.names = p.names[:last]
	return true
}

// RetryIfFull repeats fn while it fails on a full drive and release can free space. fn must
// be safe to repeat after it has done a part of its work.
func (p *Pool) RetryIfFull(fn func() error) error {
	for {
		err := fn()
		if !vfs.IsFull(err) || !p.Release() {
			return err
		}
	}
}

// Writer returns f with writes that spend spare files when the drive is full.
func (p *Pool) Writer(f vfs.File) io.WriterAt { return retryingWriter{f, p} }

type retryingWriter struct {
	file vfs.File
	pool *Pool
}

func (w retryingWriter) WriteAt(p []byte, off int64) (n int, err error) {
	err = w.pool.RetryIfFull(func() error { n, err = w.file.WriteAt(p, off); return err })
	return n, err
}
