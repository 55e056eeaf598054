package sheep

import (
	"fmt"
	"slices"
	"strings"
)

// A Selector chooses volumes and snapshots by their Labels. The zero Selector matches all.
type Selector struct{ terms []term }

// A term asks for a key, with one of the values if it has any. A negated term asks for the opposite.
type term struct {
	key     string
	values  []string
	negated bool
}

// ParseSelector parses the selectors of Kubernetes: terms that are joined by commas, and must all
// hold. The error matches ErrInvalid.
//
//	key=value  key==value  key in (a,b)       the key has such a value
//	key!=value             key notin (a,b)    it has another value, or is missing
//	key        !key                           it is present, or missing
func ParseSelector(text string) (s Selector, err error) {
	if strings.TrimSpace(text) == "" {
		return s, nil
	}
	for rest, more := text, true; more; {
		end := strings.IndexAny(rest+",", ",(")
		if strings.HasPrefix(rest[end:], "(") {
			end += strings.Index(rest[end:]+")", ")")
			end += strings.Index(rest[end:]+",", ",")
		}
		t, err := parseTerm(strings.TrimSpace(rest[:end]))
		if err != nil {
			return Selector{}, fmt.Errorf("selector %q: %w", text, err)
		}
		s.terms = append(s.terms, t)
		rest, more = strings.CutPrefix(rest[end:], ",")
	}
	return s, nil
}

func parseTerm(text string) (t term, err error) {
	if head, set, ok := strings.Cut(text, "("); ok {
		set, closed := strings.CutSuffix(set, ")")
		words := strings.Fields(head)
		if !closed || len(words) != 2 || words[1] != "in" && words[1] != "notin" {
			return t, fmt.Errorf("%w: %q is neither KEY in (VALUES) nor KEY notin (VALUES)", ErrInvalid, text)
		}
		t = term{key: words[0], values: strings.Split(set, ","), negated: words[1] == "notin"}
	} else if key, value, ok := strings.Cut(text, "="); ok {
		if t.key, t.negated = strings.CutSuffix(key, "!"); !t.negated {
			value = strings.TrimPrefix(value, "=")
		}
		t.values = []string{value}
	} else {
		t.key, t.negated = strings.CutPrefix(text, "!")
	}
	t.key = strings.TrimSpace(t.key)
	for i, value := range t.values {
		t.values[i] = strings.TrimSpace(value)
		if err := checkLabel(t.key, t.values[i]); err != nil {
			return t, err
		}
	}
	return t, checkLabel(t.key, "")
}

// IsZero reports whether s has no term.
func (s Selector) IsZero() bool { return len(s.terms) == 0 }

// Matches reports whether all terms hold for l.
func (s Selector) Matches(l Labels) bool {
	return !slices.ContainsFunc(s.terms, func(t term) bool {
		value, ok := l.Get(t.key)
		return t.negated == (ok && (t.values == nil || slices.Contains(t.values, value)))
	})
}
