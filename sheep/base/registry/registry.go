// Package registry defines the table in which a cluster keeps small settings, such as tokens and
// schedules.
//
// A record has a kind, a key and a value, which the cluster does not interpret. The only change is
// a compare-and-swap of one record. So a new kind of setting needs no opcode, no message of the
// cluster log and no file in the stores.
//
// The cluster log orders all changes, and each node saves a change in its store before it answers.
// A format empties the registry. The registry needs feature level 3.
package registry

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"unicode/utf8"

	"sheepdog/sheep"
)

// The bounds of the registry, in bytes.
const (
	maxKind  = 32
	maxKey   = 512
	MaxValue = 16 << 10
	MaxSize  = 16 << 20 // of all kinds, keys and values together
)

// A Record is one row of the registry. Requests carry the JSON names: never rename.
type Record struct {
	Kind  string `json:"kind"`
	Key   string `json:"key"`
	Value []byte `json:"value,omitempty"`

	// Version grows with each change, also across a deletion. It is 0 for a record that is absent.
	Version uint64 `json:"version,omitempty"`
}

// Check returns an error that matches sheep.ErrInvalid if the registry cannot hold r.
func (r Record) Check() error {
	text := func(s string, most int) bool {
		return s != "" && len(s) <= most && utf8.ValidString(s) && !strings.ContainsRune(s, 0)
	}
	switch {
	case !text(r.Kind, maxKind):
		return fmt.Errorf("%w: the kind %q: use 1 to %d bytes of UTF-8", sheep.ErrInvalid, r.Kind, maxKind)
	case !text(r.Key, maxKey):
		return fmt.Errorf("%w: the name %q: use 1 to %d bytes of UTF-8", sheep.ErrInvalid, r.Key, maxKey)
	case len(r.Value) > MaxValue:
		return fmt.Errorf("%w: %s %q has %d bytes, and the cluster keeps at most %d", sheep.ErrInvalid, r.Kind, r.Key, len(r.Value), MaxValue)
	}
	return nil
}

// A Store is a registry. All calls are linearizable. Nobody may change a Value after a call has
// taken or returned it.
type Store interface {
	// Get returns a record. One that is absent has its kind and key, and Version 0.
	Get(ctx context.Context, kind, key string) (Record, error)

	// List returns the records of a kind, in the order of their keys.
	List(ctx context.Context, kind string) ([]Record, error)

	// Swap stores r.Value if the stored record has r.Version, and reports whether it did. An empty
	// value deletes the record. After an error the caller cannot know whether the swap took effect.
	// The error matches sheep.ErrNoSpace if the registry would exceed MaxSize.
	Swap(ctx context.Context, r Record) (swapped bool, err error)
}

// A Table holds the records of one kind as JSON values of type T.
type Table[T any] struct {
	Store Store
	Kind  string
}

// Decode returns the value of a record, or the zero value if the record is absent.
func Decode[T any](r Record) (v T, _ error) {
	if r.Version == 0 {
		return v, nil
	}
	if err := json.Unmarshal(r.Value, &v); err != nil {
		return v, fmt.Errorf("%s %q in the registry: %w", r.Kind, r.Key, err)
	}
	return v, nil
}

// Get returns a value, and whether it exists.
func (t Table[T]) Get(ctx context.Context, key string) (v T, exists bool, _ error) {
	r, err := t.Store.Get(ctx, t.Kind, key)
	if err != nil {
		return v, false, err
	}
	v, err = Decode[T](r)
	return v, r.Version != 0, err
}

// All returns all values by their keys.
func (t Table[T]) All(ctx context.Context) (map[string]T, error) {
	records, err := t.Store.List(ctx, t.Kind)
	if err != nil {
		return nil, err
	}
	all := make(map[string]T, len(records))
	for _, r := range records {
		if all[r.Key], err = Decode[T](r); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// Update stores and returns what change makes of a value. It calls change again if somebody else
// was faster. An error of change ends Update, which then has stored nothing.
func (t Table[T]) Update(ctx context.Context, key string, change func(v *T, exists bool) error) (v T, _ error) {
	err := t.swap(ctx, key, func(r Record) (value []byte, err error) {
		if v, err = Decode[T](r); err != nil {
			return nil, err
		}
		if err := change(&v, r.Version != 0); err != nil {
			return nil, err
		}
		return json.Marshal(v)
	})
	return v, err
}

// Delete removes a value, and reports whether it existed.
func (t Table[T]) Delete(ctx context.Context, key string) (existed bool, _ error) {
	err := t.swap(ctx, key, func(r Record) ([]byte, error) {
		existed = r.Version != 0
		return nil, nil
	})
	return existed && err == nil, err
}

// swap replaces a record's value by what next makes of the record. An equal value needs no change.
func (t Table[T]) swap(ctx context.Context, key string, next func(Record) ([]byte, error)) error {
	for {
		r, err := t.Store.Get(ctx, t.Kind, key)
		if err != nil {
			return err
		}
		value, err := next(r)
		if err != nil || string(value) == string(r.Value) {
			return err
		}
		r.Value = value
		if swapped, err := t.Store.Swap(ctx, r); swapped || err != nil {
			return err
		}
	}
}
