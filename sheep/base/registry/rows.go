package registry

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync"

	"sheepdog/sheep"
)

// Rows is a set of records, and the rule for a swap. It is not safe for concurrent use. The zero
// value is empty.
type Rows struct {
	kinds       map[string]map[string]Record
	count, size int
}

// Len returns the number of records.
func (s *Rows) Len() int { return s.count }

// Get is Store.Get.
func (s *Rows) Get(kind, key string) Record {
	if r, ok := s.kinds[kind][key]; ok {
		return r
	}
	return Record{Kind: kind, Key: key}
}

// List is Store.List.
func (s *Rows) List(kind string) (list []Record) {
	for _, key := range slices.Sorted(maps.Keys(s.kinds[kind])) {
		list = append(list, s.kinds[kind][key])
	}
	return list
}

// All returns the records in the order of their kinds and keys.
func (s *Rows) All() iter.Seq[Record] {
	return func(yield func(Record) bool) {
		for _, kind := range slices.Sorted(maps.Keys(s.kinds)) {
			for _, r := range s.List(kind) {
				if !yield(r) {
					return
				}
			}
		}
	}
}

// Where returns the records that match, in the order of their kinds and keys. It sorts only these.
func (s *Rows) Where(match func(Record) bool) (list []Record) {
	for _, kind := range s.kinds {
		for _, r := range kind {
			if match(r) {
				list = append(list, r)
			}
		}
	}
	slices.SortFunc(list, func(a, b Record) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Key, b.Key)) })
	return list
}

// Swap is Store.Swap. The stored record gets the given version.
func (s *Rows) Swap(r Record, version uint64) (swapped bool, _ error) {
	if err := r.Check(); err != nil {
		return false, err
	}
	old := s.Get(r.Kind, r.Key)
	if old.Version != r.Version {
		return false, nil
	}
	if s.size-old.size()+r.size() > MaxSize {
		return false, fmt.Errorf("%w: the cluster's registry has no room for %s %q: remove tokens, schedules or other settings",
			sheep.ErrNoSpace, r.Kind, r.Key)
	}
	r.Version = version
	s.Put(r)
	return true, nil
}

// Put stores r as it is. An empty value deletes the record.
func (s *Rows) Put(r Record) {
	if old, ok := s.kinds[r.Kind][r.Key]; ok {
		s.count, s.size = s.count-1, s.size-old.size()
		delete(s.kinds[r.Kind], r.Key)
	}
	if len(r.Value) == 0 {
		return
	}
	if s.kinds == nil {
		s.kinds = make(map[string]map[string]Record)
	}
	if s.kinds[r.Kind] == nil {
		s.kinds[r.Kind] = make(map[string]Record)
	}
	s.kinds[r.Kind][r.Key] = r
	s.count, s.size = s.count+1, s.size+r.size()
}

// size is what r counts towards MaxSize.
func (r Record) size() int {
	if len(r.Value) == 0 {
		return 0
	}
	return len(r.Kind) + len(r.Key) + len(r.Value)
}

// Memory is a Store without a cluster, for tests. The zero value is empty.
type Memory struct {
	mu      sync.Mutex
	rows    Rows   // guarded by mu
	version uint64 // guarded by mu
}

// Get implements Store.
func (m *Memory) Get(ctx context.Context, kind, key string) (Record, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rows.Get(kind, key), context.Cause(ctx)
}

// List implements Store.
func (m *Memory) List(ctx context.Context, kind string) ([]Record, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rows.List(kind), context.Cause(ctx)
}

// Swap implements Store.
func (m *Memory) Swap(ctx context.Context, r Record) (bool, error) {
	if err := context.Cause(ctx); err != nil {
		return false, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.version++
	return m.rows.Swap(r, m.version)
}
