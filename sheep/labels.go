package sheep

import (
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"unicode"
)

// Labels are the keys and values by which people and programs find a volume or a snapshot.
// The string is canonical: "key=value" pairs in the order of their keys, joined by commas. So
// Labels compare with ==, and print as a Selector that matches them. In JSON they are an object.
type Labels string

// The bounds of labels, in bytes.
const (
	maxLabelKey   = 320 // holds a key of Kubernetes
	MaxLabelValue = 256
	MaxLabels     = 3072 // of the string
)

// Internal is the label of a volume that only the cluster writes, such as a staging volume of a mirror.
// A volume gets it with its creation, and never gains or loses it. So no client can come first.
const Internal Labels = "sheepdog/internal="

// NewLabels returns the labels of a map. A key has letters, digits and the signs "._-/:@+".
// A value may be empty, and may also have spaces within and "=" behind its first sign. The error
// matches ErrInvalid.
func NewLabels(m map[string]string) (Labels, error) {
	pairs := make([]string, 0, len(m))
	for _, key := range slices.Sorted(maps.Keys(m)) {
		if err := checkLabel(key, m[key]); err != nil {
			return "", err
		}
		pairs = append(pairs, key+"="+m[key])
	}
	l := Labels(strings.Join(pairs, ","))
	if len(l) > MaxLabels {
		return "", fmt.Errorf("%w: the labels have %d bytes, and %d fit", ErrInvalid, len(l), MaxLabels)
	}
	return l, nil
}

// ParseLabels parses "key=value" pairs that are joined by commas, in any order.
func ParseLabels(s string) (Labels, error) {
	m := make(map[string]string)
	for pair := range strings.SplitSeq(s, ",") {
		key, value, ok := strings.Cut(pair, "=")
		switch _, twice := m[key]; {
		case s == "":
			return "", nil
		case !ok:
			return "", fmt.Errorf("%w: the label %q is not KEY=VALUE", ErrInvalid, pair)
		case twice:
			return "", fmt.Errorf("%w: the label %q is given twice", ErrInvalid, key)
		}
		m[key] = value
	}
	return NewLabels(m)
}

func checkLabel(key, value string) error {
	const signs = "._-/:@+"
	consistsOf := func(s, signs string) bool {
		return !strings.ContainsFunc(s, func(r rune) bool {
			return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune(signs, r)
		})
	}
	switch {
	case key == "" || len(key) > maxLabelKey || key[0] == '-' || !consistsOf(key, signs):
		return fmt.Errorf("%w: the key %q of a label: use 1 to %d letters, digits and %q, and no dash first", ErrInvalid, key, maxLabelKey, signs)
	case len(value) > MaxLabelValue || !consistsOf(value, signs+"= ") || value != strings.TrimSpace(strings.TrimPrefix(value, "=")):
		return fmt.Errorf("%w: the value %q of the label %s: use up to %d letters, digits, inner spaces and %q", ErrInvalid, value, key, MaxLabelValue, signs+"=")
	}
	return nil
}

// Valid reports whether l is canonical.
func (l Labels) Valid() bool {
	parsed, err := ParseLabels(string(l))
	return err == nil && parsed == l
}

// All yields the keys and their values, in the order of the keys.
func (l Labels) All() iter.Seq2[string, string] {
	return func(yield func(key, value string) bool) {
		for pair := range strings.SplitSeq(string(l), ",") {
			if key, value, ok := strings.Cut(pair, "="); ok && !yield(key, value) {
				return
			}
		}
	}
}

// Get returns the value of a key.
func (l Labels) Get(key string) (value string, ok bool) {
	for k, value := range l.All() {
		if k == key {
			return value, true
		}
	}
	return "", false
}

// IsInternal reports whether l has the key of Internal. It is fast enough for each write.
func (l Labels) IsInternal() bool {
	return strings.HasPrefix(string(l), string(Internal)) || strings.Contains(string(l), ","+string(Internal))
}

// With returns l without the keys in remove, and then with the labels of set. It fails if the
// result is too long.
func (l Labels) With(set Labels, remove ...string) (Labels, error) {
	m := maps.Collect(l.All())
	for _, key := range remove {
		delete(m, key)
	}
	maps.Insert(m, set.All())
	return NewLabels(m)
}

// MarshalJSON implements json.Marshaler.
func (l Labels) MarshalJSON() ([]byte, error) { return json.Marshal(maps.Collect(l.All())) }

// UnmarshalJSON implements json.Unmarshaler. It refuses what NewLabels refuses.
func (l *Labels) UnmarshalJSON(b []byte) (err error) {
	var m map[string]string
	if err := json.Unmarshal(b, &m); err != nil {
		return err
	}
	*l, err = NewLabels(m)
	return err
}
