package cache

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/wire"
	"sheepdog/sheep/store/vfs"
)

// blockSize is the unit of checksums, of direct I/O and of disk space.
const blockSize = 4096

// errUnreadable says that the cache's disk does not return what it was given.
var errUnreadable = fmt.Errorf("%w: the cache's drive has failed", sheep.ErrIO)

// A record is the bytes [from, to) of an object in a segment. It never changes once it is
// in the index.
type record struct {
	object   *object
	segment  *segment
	pos      int64 // of the data in the segment
	from, to uint32
	sums     []byte // four bytes for each block of the data
	seq      uint64 // number of the write; 0 for pulled bytes
	written  time.Time
}

func newRecord(from uint32, data []byte) *record {
	r := &record{from: from, to: from + uint32(len(data)), sums: make([]byte, 0, 4*blocks(len(data)))}
	for block := range slices.Chunk(data, blockSize) {
		r.sums = le.AppendUint32(r.sums, checksum(block))
	}
	return r
}

func (r *record) len() int { return int(r.to - r.from) }

// cost is the share of r in the backlog. The minimum bounds the number of records.
func (r *record) cost() int64 { return int64(max(r.len(), blockSize)) }

// read fills p with whole blocks of r, from the given block on, and verifies them.
func (r *record) read(p []byte, first int) error {
	if _, err := r.segment.file.ReadAt(p, r.pos+int64(first)*blockSize); err != nil {
		return err
	}
	for block := range slices.Chunk(p, blockSize) {
		if checksum(block) != le.Uint32(r.sums[4*first:]) {
			return errChecksum
		}
		first++
	}
	return nil
}

// load copies extents into p, which begins at offset off of their object. After an error,
// which is errUnreadable, the cache is off.
func (c *Cache) load(extents []extent, p []byte, off uint32) error {
	for _, e := range extents {
		if err := c.loadExtent(e, p[e.from-off:e.to-off]); err != nil {
			err = fmt.Errorf("read %s: %w", e.record.segment.name, err)
			c.fail(err)
			return fmt.Errorf("%w: %v", errUnreadable, err)
		}
	}
	return nil
}

// loadExtent reads e into p. Checksums cover whole blocks, so a part of a block goes
// through a buffer.
func (c *Cache) loadExtent(e extent, p []byte) error {
	r := e.record
	from := int(e.from - r.from)
	first := from / blockSize
	n := min(blocks(from+len(p))*blockSize, r.len()) - first*blockSize
	if n == len(p) {
		return r.read(p, first)
	}
	buf := c.buffers.Get(n)
	defer c.buffers.Put(buf)
	err := r.read(buf.B, first)
	copy(p, buf.B[from%blockSize:])
	return err
}

// A segment is a file of records. Cache.mu guards it.
type segment struct {
	name string       // set once
	file vfs.File     // set once
	pins atomic.Int32 // reads in flight, less one after eviction; the file closes at -1

	size    int64
	records []*record
	holds   int   // unpushed records and appends in flight; they rule eviction out
	credit  int64 // bytes that reads have reused since the segment entered its queue
	evicted bool
}

// pin keeps the file open for a read, even if reclaim deletes it meanwhile. The caller
// holds Cache.mu and has found the segment in the index.
func (s *segment) pin() { s.pins.Add(1) }

func (s *segment) unpin() {
	if s.pins.Add(-1) < 0 {
		s.file.Close()
	}
}

func unpin(extents []extent) {
	for _, e := range extents {
		e.record.segment.unpin()
	}
}

// An appender fills one segment after the other. Its mutex is held across the write to the
// disk: a gap would hide all later records from a replay.
type appender struct {
	suffix   string
	frequent bool // its segments begin in the frequent queue

	mu      sync.Mutex
	current *segment // guarded by mu
}

// append writes b, which ends with the data of r, and tells r its place. It reports false
// if the cache has no room or its disk fails. Otherwise r has a hold on its segment. The
// caller holds a.mu.
func (c *Cache) append(a *appender, r *record, b []byte) bool {
	n := c.padded(len(b))
	if !c.reserve(n) {
		return false
	}
	pos, err := c.allocate(a, n)
	if err != nil {
		c.fail(err)
		return false
	}
	s := a.current
	if _, err := s.file.WriteAt(b, pos); err != nil {
		a.current = nil
		c.mu.Lock()
		s.holds--
		c.mu.Unlock()
		c.fail(err)
		return false
	}
	r.segment, r.pos = s, pos+int64(len(b)-r.len())
	return true
}

// allocate places n reserved bytes in a.current, which may be a new segment, and takes a
// hold on it.
func (c *Cache) allocate(a *appender, n int64) (pos int64, err error) {
	c.mu.Lock()
	if s := a.current; s != nil && !s.evicted && s.size < c.space.segmentSize && len(s.records) < maxRecords/segments {
		defer c.mu.Unlock()
		s.holds++
		s.size += n
		return s.size - n, nil
	}
	c.mu.Unlock()
	s := &segment{name: fmt.Sprintf("%016x%s", rand.Uint64(), a.suffix), size: n, holds: 1}
	s.file, err = c.create(s.name)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.space.used -= n
		return 0, err
	}
	a.current = s
	c.space.enqueue(s, a.frequent)
	c.wake()
	return 0, nil
}

// create makes a new segment file. The cache reuses no file, so a replay never meets the
// records of an older segment behind the new ones.
func (c *Cache) create(name string) (vfs.File, error) {
	if !c.cfg.DirectIO {
		return c.fs.Open(name, os.O_CREATE|os.O_EXCL)
	}
	f, err := c.fs.Open(name, os.O_CREATE|os.O_EXCL|syscall.O_DIRECT)
	return directFile{f, &c.buffers}, err
}

// padded returns the space that n bytes take in a segment.
func (c *Cache) padded(n int) int64 {
	if c.cfg.DirectIO {
		return int64(blocks(n)) * blockSize
	}
	return int64(n)
}

// A directFile transfers whole blocks from aligned memory, as O_DIRECT demands. The
// buffers are aligned because their sizes are powers of two.
type directFile struct {
	vfs.File
	buffers *wire.Buffers
}

func (f directFile) ReadAt(p []byte, off int64) (int, error) {
	skip := off % blockSize
	buf := f.buffers.Get(blocks(int(skip)+len(p)) * blockSize)
	defer f.buffers.Put(buf)
	if _, err := f.File.ReadAt(buf.B, off-skip); err != nil {
		return 0, err
	}
	return copy(p, buf.B[skip:]), nil
}

// WriteAt pads p with zeroes. off must be the start of a block.
func (f directFile) WriteAt(p []byte, off int64) (int, error) {
	buf := f.buffers.Get(blocks(len(p)) * blockSize)
	defer f.buffers.Put(buf)
	clear(buf.B[copy(buf.B, p):])
	n, err := f.File.WriteAt(buf.B, off)
	return min(n, len(p)), err
}
