package wire

import (
	"cmp"
	"container/list"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	refusalMemory = time.Minute // how long a Door remembers a source after its last refusal
	maxRefused    = 64          // sources that it remembers
)

// A Door shares the connections of a server among their sources.
//
// A source may hold at most as many connections as it leaves free. So the first source gets
// PerSource of them, the next one half as many, and all together at most twice PerSource.
// A privileged source stands outside this count, and always has PerSource.
//
// A connection beyond its share takes the place of an expendable one, of its own source or
// of one that has more. If there is none, the Door refuses it.
//
// Set the fields before the first call. The methods are safe for concurrent use.
type Door struct {
	PerSource int
	Log       *slog.Logger // gets one warning when a source begins to be refused; may be nil

	mu      sync.Mutex
	seats   map[Source]*list.List // guarded by mu; of *Seat, never empty; the next to evict is first
	shared  int                   // guarded by mu; seats of sources without privilege
	refused map[string]Refusal    // guarded by mu; by the name of the source
}

// A Seat is the place of one connection at a Door. The methods do nothing on a nil Seat.
type Seat struct {
	door   *Door
	source Source
	evict  func() bool
	used   atomic.Bool   // since the Door has last looked for a seat to evict
	place  *list.Element // guarded by door.mu; nil when the seat is given up
}

// A Refusal counts the connections of one source that a Door has refused lately.
type Refusal struct {
	Source string
	Count  int
	last   time.Time
}

// Enter returns the seat of a new connection, or nil if the Door refuses it.
//
// When the Door needs the seat for another connection, it calls evict with its lock held.
// If the connection is expendable then, evict closes it without waiting, and returns true.
func (d *Door) Enter(source Source, evict func() bool) *Seat {
	s, firstRefusal := d.enter(source, evict)
	if firstRefusal && d.Log != nil {
		d.Log.Warn("a source has its share of the connections, and further ones are refused", "source", source.Name)
	}
	return s
}

func (d *Door) enter(source Source, evict func() bool) (s *Seat, firstRefusal bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.hasRoom(source) && !d.makeRoom(source) {
		return nil, d.refuse(source.Name)
	}
	if d.seats == nil {
		d.seats = make(map[Source]*list.List)
	}
	if d.seats[source] == nil {
		d.seats[source] = list.New()
	}
	s = &Seat{door: d, source: source, evict: evict}
	s.place = d.seats[source].PushBack(s)
	if !source.Privileged {
		d.shared++
	}
	return s, false
}

// hasRoom reports whether source is below its share. The caller holds mu.
func (d *Door) hasRoom(source Source) bool {
	if source.Privileged {
		return d.held(source) < d.PerSource
	}
	return d.held(source) < 2*d.PerSource-d.shared
}

// held returns how many seats source has. The caller holds mu.
func (d *Door) held(source Source) int {
	if seats := d.seats[source]; seats != nil {
		return seats.Len()
	}
	return 0
}

// makeRoom evicts a connection for one of source, from the largest source that has an
// expendable one. The caller holds mu.
func (d *Door) makeRoom(source Source) bool {
	var payers []Source
	for other := range d.seats {
		if other == source || !other.Privileged && !source.Privileged && d.held(other) > d.held(source) {
			payers = append(payers, other)
		}
	}
	slices.SortFunc(payers, func(a, b Source) int { return d.held(b) - d.held(a) })
	return slices.ContainsFunc(payers, d.evictOne)
}

// evictOne evicts an expendable connection of source. It approximates the least recently
// used one with the second-chance algorithm. The caller holds mu.
func (d *Door) evictOne(source Source) bool {
	seats := d.seats[source]
	for round := range 2 {
		for range seats.Len() {
			s := seats.Front().Value.(*Seat)
			if spared := s.used.Swap(false) && round == 0; !spared && s.evict() {
				d.remove(s)
				return true
			}
			seats.MoveToBack(s.place)
		}
	}
	return false
}

// remove frees s, unless that has happened. The caller holds mu.
func (d *Door) remove(s *Seat) {
	if s.place == nil {
		return
	}
	d.seats[s.source].Remove(s.place)
	s.place = nil
	if d.held(s.source) == 0 {
		delete(d.seats, s.source)
	}
	if !s.source.Privileged {
		d.shared--
	}
}

// refuse counts a refusal, and reports whether the source is new among the refused ones.
// The caller holds mu.
func (d *Door) refuse(source string) (first bool) {
	d.forgetRefusals()
	r, known := d.refused[source]
	if !known && len(d.refused) == maxRefused {
		return false
	}
	if d.refused == nil {
		d.refused = make(map[string]Refusal)
	}
	d.refused[source] = Refusal{source, r.Count + 1, time.Now()}
	return !known
}

// forgetRefusals drops the sources that were not refused lately. The caller holds mu.
func (d *Door) forgetRefusals() {
	maps.DeleteFunc(d.refused, func(_ string, r Refusal) bool { return time.Since(r.last) >= refusalMemory })
}

// Refusals returns the sources that the Door has refused within the last minute, by name.
func (d *Door) Refusals() []Refusal {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.forgetRefusals()
	return slices.SortedFunc(maps.Values(d.refused), func(a, b Refusal) int { return cmp.Compare(a.Source, b.Source) })
}

// Use notes that the connection is in use, so that the Door evicts others first.
func (s *Seat) Use() {
	if s != nil && !s.used.Load() {
		s.used.Store(true)
	}
}

// Leave gives the seat up. It may be repeated, and may follow an eviction.
func (s *Seat) Leave() {
	if s == nil {
		return
	}
	s.door.mu.Lock()
	defer s.door.mu.Unlock()
	s.door.remove(s)
}
