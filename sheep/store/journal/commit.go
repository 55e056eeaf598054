package journal

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"time"
)

// errNoSegment means that the journal failed during the wait for a free segment.
var errNoSegment = errors.New("no free segment")

// commitLoop is the committer. It writes appended records, and syncs them when a caller
// waits.
func (j *Journal) commitLoop() {
	for {
		select {
		case <-j.wake:
		case <-j.stop:
			return
		}
		for j.commit() {
		}
	}
}

// commit writes the buffer, makes it durable if somebody waits, and tells the
// waiters. It reports whether there was anything to do.
func (j *Journal) commit() bool {
	j.mu.Lock()
	sync := j.pending.want > j.durable.Load()
	due := j.err == nil && (sync || j.pending.writeDue)
	j.mu.Unlock()
	if !due {
		return false
	}
	began := time.Now()
	err := j.writeBuffer()
	if err == nil && sync {
		err = j.sync()
	}
	if err != nil {
		_ = j.Fail(err) // the appenders and waiters are told
		return false
	}
	if sync {
		j.notifyDurable()
		if j.cfg.CommitTook != nil {
			j.cfg.CommitTook(time.Since(began))
		}
	}
	return true
}

// WriteOut hands all records to the kernel, so that they outlive the process. It waits for a
// sync only when a segment is full. Err reports a failure.
func (j *Journal) WriteOut() {
	if j.written.Load() < j.last.Load() {
		if err := j.writeBuffer(); err != nil {
			_ = j.Fail(err)
		}
	}
}

// writeBuffer writes the buffered records as one block.
func (j *Journal) writeBuffer() error {
	return j.writing.do(func() error {
		j.mu.Lock()
		if j.err != nil {
			defer j.mu.Unlock()
			return j.err
		}
		block, h := j.pending.buf, blockHeader{kind: recordBlock, first: j.pending.first, count: j.pending.count}
		j.pending.buf, j.head.spare = j.head.spare[:blockHeaderSize], block
		j.pending.first += uint64(j.pending.count)
		j.pending.count, j.pending.writeDue = 0, false
		j.room.Broadcast()
		j.mu.Unlock()
		return j.write(block, h)
	})
}

// sync makes the written records durable. Writes go on meanwhile.
func (j *Journal) sync() error {
	return j.syncing.do(func() error {
		written := j.written.Load()
		if written == j.durable.Load() {
			return nil
		}
		err := j.head.cur.sync()
		if err == nil {
			j.durable.Store(written)
		}
		return err
	})
}

// notifyDurable calls the waiters whose records are durable.
func (j *Journal) notifyDurable() {
	durable := j.durable.Load()
	var ready []waiter
	j.mu.Lock()
	rest := j.waiters[:0]
	for _, w := range j.waiters {
		if w.seq <= durable {
			ready = append(ready, w)
		} else {
			rest = append(rest, w)
		}
	}
	clear(j.waiters[len(rest):])
	j.waiters = rest
	j.mu.Unlock()
	for _, w := range ready {
		w.done(nil)
	}
}

// write writes a block, in the next segment if the current one is full. A
// write ends at a page's end, so that the kernel never has to read the page
// from the disk; the next block begins where this one ends.
func (j *Journal) write(block []byte, h blockHeader) error {
	if h.count == 0 {
		return nil
	}
	if j.head.off+int64(len(block)) > j.head.cur.size || h.kind == recordBlock && j.creations.Load() > maxCreations {
		j.creations.Store(0)
		if err := j.rotate(); err != nil {
			return err
		}
	}
	h.gen, h.durable = j.head.cur.gen, j.durable.Load()
	h.seal(block, j.head.cur.salt)
	n := len(block)
	pad := int(-(j.head.off + int64(n)) & (pageSize - 1))
	block = append(block, make([]byte, pad)...)
	if _, err := j.head.cur.file.WriteAt(block, j.head.off); err != nil {
		return fmt.Errorf("write segment %s: %w", j.head.cur.name, err)
	}
	j.head.off += int64(n)
	if h.kind == recordBlock {
		j.written.Store(h.first + uint64(h.count) - 1)
	}
	return nil
}

// rotate closes the current segment and waits for a free one. It syncs the old segment
// first, so only the last segment can have a torn tail. A checkpoint may free the old
// segment only after the new head is durable, because that head carries the intent log on.
func (j *Journal) rotate() error {
	if err := j.sync(); err != nil {
		return err
	}
	j.done.Go(j.notifyDurable) // a waiter may call WriteOut
	old := j.head.cur
	old.last = j.written.Load()
	j.writing.setBusy(false) // a checkpoint of many objects may take long
	j.segs.Lock()
	for len(j.segs.free) == 0 && !j.segs.failed {
		j.segs.freed.Wait()
	}
	j.writing.setBusy(true)
	if j.segs.failed {
		j.segs.Unlock()
		return errNoSegment
	}
	next := j.segs.free[0]
	j.segs.free = j.segs.free[1:]
	j.segs.Unlock()
	if err := j.begin(next, old.gen+1); err != nil {
		return err
	}
	j.segs.Lock()
	defer j.segs.Unlock()
	j.segs.closed = append(j.segs.closed, old)
	j.ring.busy.Store(time.Since(old.began) < busyWithin)
	select {
	case j.full <- struct{}{}:
	default:
	}
	return nil
}

// begin starts a new generation of s and makes it the current segment. The header is
// durable before the first block. So new blocks behind a broken header prove damage, not a
// crash.
func (j *Journal) begin(s *segment, gen uint64) error {
	var salt [8]byte
	if _, err := rand.Read(salt[:]); err != nil {
		return err
	}
	s.gen, s.salt, s.first = gen, binary.LittleEndian.Uint64(salt[:]), j.written.Load()+1
	if err := s.writeHeader(headerOffset, liveMagic, segmentHeader{gen: s.gen, salt: s.salt, first: s.first}); err != nil {
		return err
	}
	if err := s.sync(); err != nil {
		return err
	}
	s.began = time.Now()
	j.head.cur, j.head.off = s, blocksOffset // all records are durable, so no sync uses cur
	if j.cfg.Head == nil {
		return nil
	}
	for r := range j.cfg.Head {
		block := r.Append(make([]byte, blockHeaderSize, blockHeaderSize+r.size()+pageSize))
		if j.head.off+int64(len(block)) > blocksOffset+s.size/4 {
			return fmt.Errorf("the head of segment %s does not fit", s.name)
		}
		if err := j.write(block, blockHeader{kind: headBlock, first: j.written.Load() + 1, count: 1}); err != nil {
			return err
		}
	}
	return s.sync()
}
