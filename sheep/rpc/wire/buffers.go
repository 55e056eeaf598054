package wire

import (
	"math/bits"
	"sync"
	"weak"
)

// MaxBuffer is the size in bytes of the largest Buffer that is recycled.
const MaxBuffer = 64 << 20

// Buffers has four size classes for each power of two. An inode is a little larger than
// 4 MiB, and would take 8 MiB otherwise.
const (
	minBuffer = 512
	maxClass  = 99 // of MaxBuffer
)

// maxPooled is the size in bytes of the largest Buffer in a sync.Pool. Such a pool keeps one
// for each processor, even if only one is in use at a time.
const maxPooled = 2 << 20

// A Buffer is a piece of memory lent by Buffers.
type Buffer struct {
	B     []byte // of the length that was asked for
	class int
}

// Buffers lends memory by size class. The zero value is ready for use by any
// number of goroutines. Its contents are not cleared between uses.
type Buffers struct {
	classes [maxClass + 1]sync.Pool

	mu    sync.Mutex
	large [maxClass + 1][]weak.Pointer[Buffer] // guarded by mu; idle until the next garbage collection
}

// Get returns a buffer with n bytes. Sizes above 64 MiB are allocated afresh.
func (p *Buffers) Get(n int) *Buffer {
	class, size := classOf(n)
	if class > maxClass {
		return &Buffer{B: make([]byte, n), class: class}
	}
	if b := p.idle(class, size); b != nil {
		b.B = b.B[:n]
		return b
	}
	return &Buffer{B: make([]byte, n, size), class: class}
}

// idle takes an idle buffer of a class, or returns nil.
func (p *Buffers) idle(class, size int) (b *Buffer) {
	if size <= maxPooled {
		b, _ = p.classes[class].Get().(*Buffer)
		return b
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for last := len(p.large[class]) - 1; b == nil && last >= 0; last-- {
		b, p.large[class] = p.large[class][last].Value(), p.large[class][:last]
	}
	return b
}

// Put takes b back. The caller must not use it any more. A nil b is ignored.
func (p *Buffers) Put(b *Buffer) {
	if b == nil || b.class > maxClass {
		return
	}
	b.B = b.B[:0]
	if cap(b.B) <= maxPooled {
		p.classes[b.class].Put(b)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.large[b.class] = append(p.large[b.class], weak.Make(b))
}

// BufferSize returns the bytes of memory behind a Buffer of n bytes, up to MaxBuffer.
func BufferSize(n int) int64 {
	_, size := classOf(n)
	return int64(size)
}

// classOf returns the smallest class that holds n bytes, and its size in bytes.
func classOf(n int) (class, size int) {
	last := max(n, minBuffer) - 1
	shift := bits.Len(uint(last)) - 3
	top := last >> shift // 4 to 7
	return 4*shift + top, (top + 1) << shift
}
