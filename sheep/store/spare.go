package store

import (
	"errors"
	"log/slog"
	"os"
	"strconv"
	"sync"
	"syscall"
	"time"

	"sheepdog/sheep/store/vfs"
)

// Others may fill the disk of a store to the last byte. A node must then still
// record epochs, the state of its copies and its configuration, and replay its
// journal. The room for that is set aside in spare files, whose blocks are
// allocated. A small file is made out of a spare file, so that nobody else can
// take the room in between. Whatever needs room elsewhere has spare files
// removed. They are made again when the disk has room.

const (
	spareSize = 1 << 20

	// extraSpares are for small files, beside what a replay of the journal may
	// take.
	extraSpares = 8

	// sparePart is the part of the disk that spare files take at most.
	sparePart = 20
)

// spares are the spare files of a store.
type spares struct {
	fs   vfs.FS // set once, like log and want
	log  *slog.Logger
	want int // how many there should be

	trash func(n uint64) bool // gives up so much of the trash, which goes first; set once

	mu    sync.Mutex
	names []string // guarded by mu
	next  int      // guarded by mu; the number of the next file
	spent bool     // guarded by mu; some were used since all were there
}

// openSpares finds the spare files that the store has, and says how many it
// should have.
func (d *Disk) openSpares() error {
	total, _, err := d.fs.Space()
	if err != nil {
		return err
	}
	p := &d.spares
	p.fs, p.log, p.trash = d.fs, d.log, d.reclaimTrash
	p.want = min(d.cfg.Segments*int(d.cfg.SegmentSize/spareSize)+extraSpares, int(total/sparePart/spareSize))
	return p.load()
}

// isFull reports whether err says that the disk has no room.
func isFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// load finds the files that a life before this one has left.
func (p *spares) load() error {
	names, err := p.fs.List(spareDir)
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
		name = spareDir + "/" + name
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
	err := p.fs.Mkdir(spareDir)
	for err == nil && len(p.names) < p.want && room() == nil {
		name := spareDir + "/" + strconv.Itoa(p.next)
		if err = p.make(name); err == nil {
			p.names = append(p.names, name)
			p.next++
		}
	}
	if err != nil && !isFull(err) {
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

// take gives the name temp to a spare file. It reports whether there was one.
func (p *spares) take(temp string) bool {
	return p.use(0, func(name string) error { return p.fs.Rename(name, temp) })
}

// release gives room of the trash or of a spare file back to the disk. It reports
// whether there was any.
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
		p.log.Error("room that was set aside cannot be used", "err", err)
		return false
	}
	p.names = p.names[:last]
	return true
}

// retryIfFull calls fn again, with one spare file less each time, while the disk has
// no room for what fn does.
func (p *spares) retryIfFull(fn func() error) error {
	for {
		err := fn()
		if !isFull(err) || !p.release() {
			return err
		}
	}
}

// borrowSpace frees room until the disk has n bytes, for copies that give back what they
// take when they are in place. It keeps what small files may need, and reports
// whether there is enough.
func (d *Disk) borrowSpace(n uint64) bool {
	for {
		_, free, err := d.fs.Space()
		if err != nil || free >= n {
			return err == nil
		}
		if !d.reclaimTrash(n-free) && !d.spares.use(extraSpares, d.fs.Remove) {
			return false
		}
	}
}

// refillAfter is how often it is looked whether room can be set aside again.
const refillAfter = time.Minute

// fillSpares sets room aside again if the disk has more than its reserve.
func (d *Disk) fillSpares() {
	d.spares.fill(func() error {
		_, err := d.ensureFree(reserve, spareSize)
		return err
	})
}

// MakeRoom frees room that was set aside. It is for what this node must write
// beside its store to remain a member of the cluster, when the disk is full. It
// reports whether there was any.
func (d *Disk) MakeRoom() bool { return d.spares.release() }
