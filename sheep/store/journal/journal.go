// Package journal is the write-ahead log of the object store.
//
// A change of at most 64 KiB costs the store one sync of the journal instead
// of one of the object, and all changes that wait at the same moment share
// that one sync (group commit). Changes that nobody waits for stay in a
// buffer and become durable with the next commit. The journal knows nothing
// of objects beyond its records: it keeps them in order, and gives them back
// after a crash.
//
// The journal is a ring of segment files. It fills them with zeroes once and
// then only overwrites them, because extending a file costs three times as much. When
// segments are full, the store syncs the affected objects in the background
// (Config.Checkpoint), and the segments are free again. If none is free, appenders wait.
// The ring may begin with small segments, which larger ones replace under load (grow.go).
//
// What it promises:
//
//   - Records come back in the order of Append, each at most once. None is
//     missing up to a sequence number for which Wait has returned nil.
//   - Replay ends quietly at a torn tail, which a crash leaves, and fails
//     loudly for damage below a sequence number that a later block knows to
//     be durable.
//   - A write or sync that failed is never repeated. From then on every
//     Append and Wait returns the same error, which is sheep.ErrIO.
//
// The layout of segments and blocks is described with segmentHeader and
// blockHeader, that of records with Record.
package journal

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/vfs"
)

// Sizes of a journal.
const (
	defaultSegmentSize = 32 << 20
	DefaultSegments    = 4
	minSegmentSize     = 256 << 10
	maxSegmentSize     = 1 << 30
	minSegments        = 2

	bufferSize = 1 << 20 // more than this waits for the committer
	pageSize   = 4096    // writes end at multiples of this
)

// maxCreations ends a segment early. A Create record may be tiny, but its replay makes a file.
const maxCreations = 512

// maxUnsynced is how many bytes gather before the committer syncs them unasked. Otherwise all
// writes would stand still while a whole segment goes to the disk.
const maxUnsynced = 2 << 20

// FitSegment returns the valid segment size nearest to want, in bytes, with which a journal
// of that many segments takes at most half of a disk of total bytes. A want of 0 means the
// default, which takes at most 1/32 of the disk.
func FitSegment(want int64, segments int, total uint64) int64 {
	room := total / 2
	if want == 0 {
		want, room = defaultSegmentSize, total/32
	}
	return max(minSegmentSize, int64(min(uint64(want), room/uint64(segments), maxSegmentSize))&^(pageSize-1))
}

// A Config says how large a journal is and what it asks of its owner. The
// zero sizes mean the defaults; the functions may be nil.
type Config struct {
	SegmentSize int64
	Segments    int

	// FirstSize is the size with which segments begin. 0 means SegmentSize, their largest size.
	FirstSize int64

	// MayGrow is asked before the segments grow to so many bytes in all. It runs on a goroutine
	// of the journal and must not append.
	MayGrow func(total int64) bool

	// Head yields the records that every segment begins with. They are not
	// sequenced, and may take a quarter of a segment.
	Head iter.Seq[Record]

	// Checkpoint makes the records up to upTo unnecessary. It runs on a goroutine of the
	// journal and must not append. Its failure fails the journal.
	Checkpoint func(upTo uint64) error

	// CommitTook gets the time that each group commit needs to write and sync. It may be nil.
	CommitTook func(time.Duration)

	Log *slog.Logger
}

// A Journal is an open journal. Append, Wait and Notify may be called
// concurrently, but only after Start.
type Journal struct {
	fs        vfs.FS // set once, like all above mu
	dir       string
	cfg       Config
	maxBuffer int
	wake      chan struct{} // buffered; tells the committer to look
	full      chan struct{} // buffered; tells the checkpointer to look
	stop      chan struct{} // closed by Close
	done      sync.WaitGroup

	last    atomic.Uint64 // the sequence number given last
	written atomic.Uint64 // every record up to this one is written
	durable atomic.Uint64 // every record up to this one is durable
	tail    atomic.Uint64 // records before this one will never be replayed

	creations atomic.Int32 // Create records since the current segment began
	ring      ring

	mu      sync.Mutex
	room    sync.Cond // signalled when the buffer was taken or the journal failed
	pending pending
	waiters []waiter
	err     error

	scanning sync.Mutex // keeps a checkpoint from freeing segments; taken before segs

	segs segments

	writing serializer // guards head; taken before syncing and mu
	head    head
	syncing serializer
}

// A head is where the journal writes.
type head struct {
	cur   *segment
	off   int64 // where the next block goes
	spare []byte
}

// pending are the records that wait for the committer.
type pending struct {
	buf      []byte // room for a block header, then the encoded records first…last
	first    uint64
	count    uint32
	want     uint64 // the highest sequence number that somebody waits for
	unsynced int    // bytes appended since somebody began to wait
	writeDue bool   // the committer is asked to write though nobody waits
}

// segments are those of a journal besides the current one.
type segments struct {
	sync.Mutex
	freed  sync.Cond // signalled when a segment became free or the journal failed
	free   []*segment
	closed []*segment // full ones in order, not yet checkpointed
	failed bool       // mirrors Journal.err

	// These need no lock, and end with Start.
	replaying []*segment // live segments found by Open, in order
	image     []byte     // one of them
}

// A waiter is told when the record seq is durable.
type waiter struct {
	seq  uint64
	done func(error)
}

// Last returns the sequence number of the newest record.
func (j *Journal) Last() uint64 { return j.last.Load() }

// Durable returns the sequence number up to which every record is durable.
func (j *Journal) Durable() uint64 { return j.durable.Load() }

// Tail returns the sequence number of the oldest record that a replay might
// still deliver.
func (j *Journal) Tail() uint64 { return j.tail.Load() }

// Err returns the error that failed the journal, or nil.
func (j *Journal) Err() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.err
}

// Stalled returns how long the present write or sync has taken, or 0.
func (j *Journal) Stalled() time.Duration { return max(j.writing.stalled(), j.syncing.stalled()) }

// Append adds a record and returns its sequence number. It copies r.Data, and waits if the
// journal is full. The record reaches the kernel with the next Wait or WriteOut at the
// latest. A process that is killed before that may lose it.
func (j *Journal) Append(r *Record) (uint64, error) {
	n := r.size()
	j.mu.Lock()
	defer j.mu.Unlock()
	for len(j.pending.buf)+n > j.maxBuffer && j.err == nil {
		j.pending.writeDue = true
		j.kick()
		j.room.Wait()
	}
	if j.err != nil {
		return 0, j.err
	}
	j.pending.buf = r.Append(j.pending.buf)
	j.pending.count++
	if r.Kind == Create {
		j.creations.Add(1)
	}
	seq := j.pending.first + uint64(j.pending.count) - 1
	j.last.Store(seq)
	if j.pending.unsynced += n; j.pending.unsynced >= maxUnsynced {
		j.pending.want, j.pending.unsynced = seq, 0
		j.kick()
	} else if len(j.pending.buf) >= j.maxBuffer/2 {
		j.pending.writeDue = true
		j.kick()
	}
	return seq, nil
}

// Wait returns nil when the record seq and all earlier ones are durable.
func (j *Journal) Wait(ctx context.Context, seq uint64) error {
	if seq <= j.durable.Load() {
		return nil
	}
	done := make(chan error, 1)
	j.Notify(seq, func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Notify is Wait with a callback. done runs before Notify returns or on a goroutine of the
// journal, and must not block.
func (j *Journal) Notify(seq uint64, done func(error)) {
	if seq <= j.durable.Load() {
		done(nil)
		return
	}
	j.mu.Lock()
	if err := j.err; err != nil {
		j.mu.Unlock()
		done(err)
		return
	}
	if seq <= j.durable.Load() {
		j.mu.Unlock()
		done(nil)
		return
	}
	j.waiters = append(j.waiters, waiter{seq, done})
	j.pending.want, j.pending.unsynced = max(j.pending.want, seq), 0
	j.kick()
	j.mu.Unlock()
}

// kick wakes the committer.
func (j *Journal) kick() {
	select {
	case j.wake <- struct{}{}:
	default:
	}
}

// Fail fails the journal for good and wakes all waiters. It returns the error that all
// later calls return.
func (j *Journal) Fail(err error) error {
	if !errors.Is(err, errClosed) && j.Err() == nil {
		j.cfg.Log.Error("the journal failed: this node refuses all changes until it is restarted", "err", err)
	}
	err = fmt.Errorf("%w: %s: %w", sheep.ErrIO, j.dir, err)
	j.mu.Lock()
	if j.err != nil {
		err = j.err
	}
	j.err = err
	waiters := j.waiters
	j.waiters = nil
	j.room.Broadcast()
	j.mu.Unlock()

	j.segs.Lock()
	j.segs.failed = true
	j.segs.freed.Broadcast()
	j.segs.Unlock()
	for _, w := range waiters {
		w.done(err)
	}
	return err
}

// OrFail is Fail unless err is nil.
func (j *Journal) OrFail(err error) error {
	if err == nil {
		return nil
	}
	return j.Fail(err)
}
