package auth

import (
	"fmt"
	"slices"

	"sheepdog/sheep"
)

// A Step is one of the three steps by which a cluster changes its key. All nodes finish a
// step before any begins the next. So every node accepts at all times what the others use.
type Step uint8

// The steps, as peers have seen them: never renumber.
const (
	Accept Step = 1 // add the key as the last one
	Use    Step = 2 // make the key the first one
	Retire Step = 3 // remove all other keys
)

// A Change is the data of CHANGE_KEYS. It may be repeated.
//
//	offset  size  field
//	     0     1  step
//	     1  rest  the key, as a line of a key file without its end
type Change struct {
	Step Step
	Key  Key // never None: no request opens a node
}

// Apply makes the change durable in the key file, and then in the ring. The error is
// sheep.ErrNotSupported for a ring without a file, and sheep.ErrInvalid if the ring has
// missed the step Accept. After an error the ring is unchanged.
func (r *Keyring) Apply(c Change) error {
	if r == nil {
		return fmt.Errorf("%w: there is no key file", sheep.ErrNotSupported)
	}
	r.changing.Lock()
	defer r.changing.Unlock()
	keys := r.all()
	switch known := slices.Contains(keys, c.Key); {
	case !known && c.Step == Accept:
		keys = append(slices.Clip(keys), c.Key)
	case !known:
		return fmt.Errorf("%w: key %v is not in %s", sheep.ErrInvalid, c.Key, r.file)
	case c.Step == Use:
		keys = moveFirst(keys, c.Key)
	case c.Step == Retire:
		keys = []Key{c.Key}
	}
	if err := replaceKeys(r.file, keys); err != nil {
		return fileError("write", r.file, err)
	}
	r.install(keys)
	return nil
}

// moveFirst returns a copy of keys that begins with first.
func moveFirst(keys []Key, first Key) []Key {
	return append([]Key{first}, slices.DeleteFunc(slices.Clone(keys), func(k Key) bool { return k == first })...)
}

// Append appends the bytes of c, which hold the secret, to b.
func (c Change) Append(b []byte) []byte { return append(append(b, byte(c.Step)), c.Key.text()...) }

// DecodeChange decodes b. Its errors match sheep.ErrInvalid.
func DecodeChange(b []byte) (Change, error) {
	if len(b) == 0 || Step(b[0]) < Accept || Step(b[0]) > Retire {
		return Change{}, fmt.Errorf("%w: a change of keys without a step", sheep.ErrInvalid)
	}
	key, err := parseKey(string(b[1:]))
	if err != nil || key == None() {
		return Change{}, fmt.Errorf("%w: a change of keys without a valid key", sheep.ErrInvalid)
	}
	return Change{Step(b[0]), key}, nil
}
