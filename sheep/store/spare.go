package store

import (
	"errors"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"sheepdog/sheep/store/vfs"
)

// Other programs may fill the disk completely. The node must then still save its records
// and replay its journal. Spare files with allocated blocks reserve the space for that.
// The store turns a spare file into a small file by a rename, so no other program can take
// the space. For other needs it removes spare files. It makes them again when the disk has
// space.

const (
	spareSize = 1 << 20

	// extraSpares are for small files. The other spare files are for a replay or a spill.
	extraSpares = 8

	// sparePart is the part of the disk that spare files take at most.
	sparePart = 20
)

// spares are the spare files of the store directory, or of one disk.
type spares struct {
	fs   vfs.FS // set once, like the next three
	dir  string
	log  *slog.Logger
	want int // how many there should be

	trash func(n uint64) bool // frees n bytes of the trash, which goes before spare files; set once

	mu    sync.Mutex
	names []string // guarded by mu
	next  int      // guarded by mu; the number of the next file
	spent bool     // guarded by mu; the log has reported the present shortage
}

// openSpares opens the spare files of the store directory, which the home disk shares.
func (d *Disks) openSpares() error {
	p := &d.spares
	p.fs, p.dir, p.log = d.fs, spareDir, d.log
	p.trash = func(n uint64) bool { return d.reclaimTrash(d.memberAt(d.homePath), n) }
	return p.open(d.cfg)
}

// open finds the existing spare files and computes how many there should be.
func (p *spares) open(cfg Config) error {
	total, _, err := p.fs.Space()
	if err != nil {
		return err
	}
	p.want = min(cfg.Segments*int(cfg.SegmentSize/spareSize)+extraSpares, int(total/sparePart/spareSize))
	return p.load()
}

// load finds the spare files of the last run.
func (p *spares) load() error {
	names, err := p.fs.List(p.dir)
	if isMissing(err) {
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
		size, err := fileSize(p.fs, name)
		if err != nil {
			return err
		}
		if size != spareSize { // a crash came while it was made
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

// fill makes the spare files that are missing while room returns nil. The
// store works without them, so errors are only logged.
func (p *spares) fill(room func() error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.names) >= p.want {
		p.spent = false
		return
	}
	err := p.fs.Mkdir(p.dir)
	for err == nil && len(p.names) < p.want && room() == nil {
		name := p.dir + "/" + strconv.Itoa(p.next)
		if err = p.make(name); err == nil {
			p.names = append(p.names, name)
			p.next++
		}
	}
	if err != nil && !vfs.IsFull(err) {
		p.log.Warn("room for a full disk cannot be set aside", "err", err)
	}
}

func (p *spares) make(name string) error {
	f, err := p.fs.Open(name, os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return err
	}
	if err = errors.Join(f.Allocate(spareSize), f.Close()); err != nil {
		return errors.Join(err, p.fs.Remove(name))
	}
	return nil
}

// bytes returns the space that the spare files have now.
func (p *spares) bytes() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return uint64(len(p.names)) * spareSize
}

// take gives the name temp to a spare file. It reports whether there was one.
func (p *spares) take(temp string) bool {
	return p.use(0, func(name string) error { return p.fs.Rename(name, temp) })
}

// release frees some of the trash, or else one spare file. It reports whether it freed
// anything.
func (p *spares) release() bool { return p.trash(spareSize) || p.use(0, p.fs.Remove) }

// use spends a spare file if there are more than keep.
func (p *spares) use(keep int, spend func(name string) error) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.names) <= keep {
		return false
	}
	if !p.spent {
		p.spent = true
		p.log.Error("the disk is full: this node lives on the room that it has set aside; free some space", "MiB", len(p.names))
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

// retryIfFull repeats fn while it fails on a full disk and release can free space. fn must
// be safe to repeat after it has done a part of its work.
func (p *spares) retryIfFull(fn func() error) error {
	for {
		err := fn()
		if !vfs.IsFull(err) || !p.release() {
			return err
		}
	}
}

// borrowSpace frees space until the disk has n bytes, for a change that leads to more free
// space. It keeps extraSpares, and reports whether it succeeded.
func (d *Disks) borrowSpace(k *disk, n uint64) bool {
	for {
		_, free, err := k.fs.Space()
		if err != nil || free >= n {
			return err == nil
		}
		if !d.reclaimTrash(k, n-free) && !k.spares.use(extraSpares, k.fs.Remove) {
			return false
		}
	}
}

// refillAfter is how often the store tries to replace spent spare files.
const refillAfter = time.Minute

// fillSpares sets room aside again wherever more than the reserve is free.
func (d *Disks) fillSpares() {
	disks := d.working()
	if !slices.ContainsFunc(disks, (*disk).isHome) {
		disks = append(disks, &disk{fs: d.fs, spares: &d.spares}) // the records need room too
	}
	for _, k := range disks {
		k.spares.fill(func() error {
			_, err := d.ensureFree(k, reserve, spareSize)
			return err
		})
	}
}

// MakeRoom frees some reserved space, and reports whether there was any. The node calls it
// when a full disk refuses a file that its membership depends on.
func (d *Disks) MakeRoom() bool { return d.spares.release() }
