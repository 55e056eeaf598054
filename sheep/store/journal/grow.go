package journal

import (
	"cmp"
	"errors"
	"path"
	"slices"
	"strconv"
	"sync/atomic"
	"time"
)

// Large segments pay under load, because a checkpoint then syncs an object once for many writes.
// On an idle node they only take space. So whenever a segment has filled quickly, the checkpointer
// adds one of twice the largest size, and drops the smallest free one. The journal takes about
// twice the bytes that it has logged in such times, until it has its full size.
//
// A new segment is durable, with its name, before it is used. A dropped one has ended, so it does
// no harm if a crash brings it back.

// busyWithin is the time in which a segment must fill to make the journal grow.
const busyWithin = time.Minute

// A ring lists all segments of a started journal.
type ring struct {
	busy  atomic.Bool  // the last segment has filled quickly
	bytes atomic.Int64 // of all segments

	all []*segment // only the checkpointer uses it
}

func (r *ring) init(all []*segment) {
	var bytes int64
	for _, s := range all {
		bytes += s.size
	}
	r.all = all
	r.bytes.Store(bytes)
}

func (r *ring) unusedName() string {
	for n := 0; ; n++ {
		if name := strconv.Itoa(n); !slices.ContainsFunc(r.all, func(s *segment) bool { return s.name == name }) {
			return name
		}
	}
}

func bySize(a, b *segment) int { return cmp.Compare(a.size, b.size) }

// Size returns the bytes of all segments. It is valid after Start.
func (j *Journal) Size() int64 { return j.ring.bytes.Load() }

// grow makes a larger segment the next one, if the journal is busy. A failure only keeps it small.
func (j *Journal) grow() {
	r := &j.ring
	size, smallest := min(2*slices.MaxFunc(r.all, bySize).size, j.cfg.SegmentSize), slices.MinFunc(r.all, bySize).size
	if !r.busy.Swap(false) || size <= smallest || len(r.all) > j.cfg.Segments {
		return
	}
	if j.cfg.MayGrow != nil && !j.cfg.MayGrow(j.Size()+size-smallest) {
		return
	}
	s, err := createSegment(j.fs, j.dir, r.unusedName(), size)
	if err == nil {
		if err = j.fs.SyncDir(j.dir); err != nil {
			err = errors.Join(err, j.remove(s))
		}
	}
	if err != nil {
		j.cfg.Log.Warn("the journal cannot grow", "err", err)
		return
	}
	r.init(append(r.all, s))
	j.segs.Lock()
	j.segs.free = slices.Insert(j.segs.free, 0, s)
	j.segs.freed.Broadcast()
	j.segs.Unlock()
	j.dropSurplus()
}

// dropSurplus removes the smallest free segment if grow has left one too many. It keeps the last
// free one, and the largest ones.
func (j *Journal) dropSurplus() {
	r := &j.ring
	if len(r.all) <= j.cfg.Segments {
		return
	}
	j.segs.Lock()
	smallest := slices.MinFunc(r.all, bySize).size
	i := slices.IndexFunc(j.segs.free, func(s *segment) bool { return s.size == smallest })
	if i < 0 || len(j.segs.free) == 1 {
		j.segs.Unlock()
		return
	}
	s := j.segs.free[i]
	j.segs.free = slices.Delete(j.segs.free, i, i+1)
	j.segs.Unlock()
	r.init(slices.DeleteFunc(r.all, func(other *segment) bool { return other == s }))
	if err := j.remove(s); err != nil {
		j.cfg.Log.Warn("a segment that the journal has outgrown stays until the next start", "err", err)
	}
}

func (j *Journal) remove(s *segment) error {
	return errors.Join(s.file.Close(), j.fs.Remove(path.Join(j.dir, s.name)))
}
