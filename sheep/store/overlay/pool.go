package overlay

import (
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"sheepdog/sheep/store/vfs"
)

// After a pause of the writes, Run first empties the overlays and later frees their memory.
// Fresh memory costs more than a write saves.
const (
	writeAfter = 50 * time.Millisecond
	freeAfter  = 10 * time.Second
)

// A slot is the place of a block in a pool's memory.
type slot uint32

// A Pool is the memory that the overlays of many files share. It lies outside the Go heap,
// where the garbage collector would set as much again aside. An idle pool takes no memory.
type Pool struct {
	size int
	runs sync.Pool     // of *[vfs.PieceSize]byte
	wake chan struct{} // buffered; wakes Run

	mu     sync.Mutex
	memory []byte        // changes under mu, while no slot is in use
	unused slot          // guarded by mu; this slot and the later ones are untouched
	free   []slot        // guarded by mu
	held   map[*File]int // guarded by mu; the number of blocks, never 0
	busy   bool          // guarded by mu; a file has asked for a slot since Run looked
}

// NewPool returns a pool of at most size bytes. The caller starts Run.
func NewPool(size int) *Pool {
	p := &Pool{size: size, wake: make(chan struct{}, 1), held: make(map[*File]int)}
	p.runs.New = func() any { return new([vfs.PieceSize]byte) }
	return p
}

// Held returns the bytes in all overlays.
func (p *Pool) Held() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return uint64(int(p.unused)-len(p.free)) * blockSize
}

func (p *Pool) bytes(s slot) []byte { return p.memory[int(s)*blockSize:][:blockSize] }

// take returns a slot for f, unless the pool or the machine has no memory left.
func (p *Pool) take(f *File) (s slot, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.busy = true
	switch last := len(p.free) - 1; {
	case last >= 0:
		s, p.free = p.free[last], p.free[:last]
	case int(p.unused) < p.size/blockSize && (p.memory != nil || p.mapMemory()):
		s = p.unused
		p.unused++
	default:
		return 0, false
	}
	if len(p.held) == 0 {
		select {
		case p.wake <- struct{}{}:
		default:
		}
	}
	p.held[f]++
	return s, true
}

func (p *Pool) mapMemory() bool {
	memory, err := unix.Mmap(-1, 0, p.size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return false
	}
	_ = unix.Madvise(memory, unix.MADV_HUGEPAGE) // fewer page faults, if the kernel agrees
	p.memory = memory
	return true
}

func (p *Pool) release(f *File, blocks []block) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range blocks {
		p.free = append(p.free, b.slot)
	}
	if p.held[f] -= len(blocks); p.held[f] == 0 {
		delete(p.held, f)
	}
}

// Run empties the overlays and frees their memory whenever the writes pause, and when stop
// is closed. A file whose blocks cannot be written keeps them, and its next sync fails.
func (p *Pool) Run(stop <-chan struct{}) {
	var write, free <-chan time.Time
	for {
		select {
		case <-stop:
			p.writeOut()
			p.unmap()
			return
		case <-p.wake:
			write, free = time.After(writeAfter), nil
		case <-write:
			if p.idle() && p.writeOut() {
				free = time.After(freeAfter)
			} else {
				write = time.After(writeAfter)
			}
		case <-free:
			p.unmap()
		}
	}
}

// idle reports whether no file has asked for a slot since the last call.
func (p *Pool) idle() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	busy := p.busy
	p.busy = false
	return !busy
}

// writeOut writes all files out, and reports whether no block is left.
func (p *Pool) writeOut() bool {
	p.mu.Lock()
	files := slices.Collect(maps.Keys(p.held))
	p.mu.Unlock()
	for _, f := range files {
		_ = f.WriteOut() // see Run
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.held) == 0
}

// unmap frees the memory unless a file holds a block.
func (p *Pool) unmap() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.held) == 0 && p.memory != nil && unix.Munmap(p.memory) == nil {
		p.memory, p.free, p.unused = nil, nil, 0
	}
}
