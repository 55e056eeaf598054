package journal

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"syscall"

	"sheepdog/sheep/store/vfs"
)

// errClosed is what a closed journal answers.
var errClosed = errors.New("closed")

func newJournal(fs vfs.FS, dir string, cfg Config) (*Journal, error) {
	if cfg.SegmentSize == 0 {
		cfg.SegmentSize = defaultSegmentSize
	}
	if cfg.Segments == 0 {
		cfg.Segments = DefaultSegments
	}
	cfg.FirstSize = cmp.Or(cfg.FirstSize, cfg.SegmentSize)
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.FirstSize < minSegmentSize || cfg.FirstSize > cfg.SegmentSize || cfg.SegmentSize > maxSegmentSize || (cfg.FirstSize|cfg.SegmentSize)%pageSize != 0 {
		return nil, fmt.Errorf("journal: segments of %d to %d bytes: not multiples of %d from %d to %d",
			cfg.FirstSize, cfg.SegmentSize, pageSize, minSegmentSize, maxSegmentSize)
	}
	if cfg.Segments < minSegments {
		return nil, fmt.Errorf("journal: %d segments: at least %d are needed", cfg.Segments, minSegments)
	}
	j := &Journal{
		fs:        fs,
		dir:       dir,
		cfg:       cfg,
		maxBuffer: int(min(bufferSize, cfg.FirstSize/2-blocksOffset)),
		wake:      make(chan struct{}, 1),
		full:      make(chan struct{}, 1),
		stop:      make(chan struct{}),
	}
	j.room.L = &j.mu
	j.segs.freed.L = &j.segs
	return j, nil
}

// Start ends the replay. The owner must have made the effect of all records durable. Start
// frees the old segments, adjusts their number and size to the configuration, and starts
// the journal's goroutines.
func (j *Journal) Start() error {
	if err := j.start(); err != nil {
		return fmt.Errorf("start journal %s: %w", j.dir, err)
	}
	j.pending.first = j.written.Load() + 1
	j.last.Store(j.written.Load())
	j.durable.Store(j.written.Load())
	j.tail.Store(j.pending.first)
	j.pending.buf = make([]byte, blockHeaderSize, j.maxBuffer+pageSize)
	j.head.spare = make([]byte, blockHeaderSize, j.maxBuffer+pageSize)
	j.ring.init(append(slices.Clone(j.segs.free), j.head.cur))
	j.done.Go(j.commitLoop)
	j.done.Go(j.checkpointLoop)
	return nil
}

// start frees the old segments only when the head of the new one is durable.
func (j *Journal) start() error {
	if len(j.segs.replaying) == 0 {
		if err := j.resize(); err != nil {
			return err
		}
	}
	var gen uint64
	for _, s := range slices.Concat(j.segs.free, j.segs.replaying) {
		gen = max(gen, s.gen)
	}
	first, err := j.firstSegment()
	if err != nil {
		return err
	}
	if err := j.begin(first, gen+1); err != nil {
		return err
	}
	for _, s := range j.segs.replaying {
		s.last = j.written.Load()
		if err := s.end(); err != nil {
			return err
		}
	}
	j.segs.free = append(j.segs.free, j.segs.replaying...)
	j.segs.replaying, j.segs.image = nil, nil
	return j.resize()
}

// fits reports whether the configuration allows the size of s.
func (j *Journal) fits(s *segment) bool {
	return j.cfg.FirstSize <= s.size && s.size <= j.cfg.SegmentSize
}

// firstSegment takes a free segment or makes one. On a full disk it reuses the oldest
// replayed segment.
func (j *Journal) firstSegment() (*segment, error) {
	for i, s := range j.segs.free {
		if j.fits(s) {
			j.segs.free = slices.Delete(j.segs.free, i, i+1)
			return s, nil
		}
	}
	s, err := j.create()
	if err == nil {
		return s, j.fs.SyncDir(j.dir)
	}
	if old := j.segs.replaying[0]; j.fits(old) && errors.Is(err, syscall.ENOSPC) {
		// A crash right now loses this segment. Its changes are durable in the objects,
		// and the other heads have most of its intents.
		j.segs.replaying = j.segs.replaying[1:]
		old.last = old.first // the mark of the end needs some number
		return old, old.end()
	}
	return nil, err
}

// resize makes and removes free segments until their number and size match the
// configuration.
func (j *Journal) resize() error {
	want, least := j.cfg.Segments, minSegments
	if j.head.cur != nil {
		want, least = want-1, least-1
	}
	var keep []*segment
	changed := len(j.segs.free) != want
	for _, s := range j.segs.free {
		if j.fits(s) && len(keep) < want {
			keep = append(keep, s)
			continue
		}
		changed = true
		if err := j.remove(s); err != nil {
			return err
		}
	}
	j.segs.free = keep
	for len(j.segs.free) < want {
		s, err := j.create()
		if errors.Is(err, syscall.ENOSPC) && len(j.segs.free) >= least {
			j.cfg.Log.Warn("the drive has no room for the whole journal, which stays shorter until the next start", "err", err)
			break
		}
		if err != nil {
			return err
		}
		j.segs.free = append(j.segs.free, s)
	}
	if !changed {
		return nil
	}
	return j.fs.SyncDir(j.dir)
}

// create makes a new segment under a name that is not in use.
func (j *Journal) create() (*segment, error) {
	for n := 0; ; n++ {
		name := strconv.Itoa(n)
		used := func(s *segment) bool { return s.name == name }
		if j.head.cur != nil && used(j.head.cur) || slices.ContainsFunc(j.segs.free, used) || slices.ContainsFunc(j.segs.replaying, used) {
			continue
		}
		return createSegment(j.fs, j.dir, name, j.cfg.FirstSize)
	}
}

// checkpointLoop frees full segments when free ones get short.
func (j *Journal) checkpointLoop() {
	for {
		select {
		case <-j.full:
		case <-j.stop:
			return
		}
		j.grow()
		if err := j.checkpoint(); err != nil {
			_ = j.Fail(err) // the appenders and waiters are told
			return
		}
	}
}

// checkpoint frees all full segments if at most half of the others are left.
func (j *Journal) checkpoint() error {
	j.segs.Lock()
	batch := slices.Clone(j.segs.closed)
	enough := len(j.segs.free) > (j.cfg.Segments-1)/2
	j.segs.Unlock()
	if enough || len(batch) == 0 {
		return nil
	}
	if j.cfg.Checkpoint != nil {
		if err := j.cfg.Checkpoint(batch[len(batch)-1].last); err != nil {
			return fmt.Errorf("checkpoint: %w", err)
		}
	}
	j.scanning.Lock()
	defer j.scanning.Unlock()
	for _, s := range batch {
		if err := s.end(); err != nil {
			return err
		}
		j.tail.Store(s.last + 1)
		j.segs.Lock()
		j.segs.closed = j.segs.closed[1:]
		j.segs.free = append(j.segs.free, s)
		j.segs.freed.Broadcast()
		j.segs.Unlock()
	}
	j.dropSurplus()
	return nil
}

// Close stops the journal. Only WriteOut may be running. With clean it empties the
// journal: the journal must have started, and the owner must have made the effect of all
// records durable. Without clean, records that no caller waited for may be lost.
func (j *Journal) Close(clean bool) error {
	err := j.Err()
	if err == nil && !clean {
		_ = j.Fail(errClosed)
	}
	_ = j.writing.do(func() error { return errClosed }) // a late WriteOut does nothing
	close(j.stop)
	j.done.Wait()
	segs := slices.Concat(j.segs.free, j.segs.closed, j.segs.replaying)
	if j.head.cur != nil {
		segs = append(segs, j.head.cur)
	}
	if clean && err == nil {
		j.head.cur.last = j.last.Load()
		for _, s := range append(j.segs.closed, j.head.cur) {
			err = errors.Join(err, s.end())
		}
	}
	for _, s := range segs {
		err = errors.Join(err, s.file.Close())
	}
	return err
}
