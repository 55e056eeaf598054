package sheep_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"sheepdog/sheep"
)

func TestLabelsAreCanonical(t *testing.T) {
	l, err := sheep.ParseLabels("tier=gold,app.kubernetes.io/name=my db,empty=,sum=YQ==")
	if want := sheep.Labels("app.kubernetes.io/name=my db,empty=,sum=YQ==,tier=gold"); l != want || err != nil {
		t.Fatalf("got %q, %v, want %q", l, err, want)
	}
	if got, err := l.With("a=1,tier=tin", "sum", "tier", "app.kubernetes.io/name"); got != "a=1,empty=,tier=tin" || err != nil {
		t.Errorf("changed to %q, %v", got, err)
	}
	var back sheep.Labels
	if b, _ := json.Marshal(l); json.Unmarshal(b, &back) != nil || back != l || b[0] != '{' {
		t.Errorf("%s decodes to %q", b, back)
	}
}

func TestBadLabelsAreRefused(t *testing.T) {
	many := []string{"a="}
	for c := 'b'; c < 'p'; c++ {
		many = append(many, string(c)+"="+strings.Repeat("v", sheep.MaxLabelValue))
	}
	for _, text := range []string{"a", "=b", "a=1,a=2", "a=1,", "a b=1", "a= 1", "a==1", "a=(", "-a=1", "a=\x1b", "a=\xff", strings.Join(many, ",")} {
		if l, err := sheep.ParseLabels(text); !errors.Is(err, sheep.ErrInvalid) {
			t.Errorf("%.40q gives %.40q, %v", text, l, err)
		}
	}
}

func TestSelectors(t *testing.T) {
	const labels = "app=web,empty=,tier=gold"
	for text, want := range map[string]bool{
		"": true, labels: true, "app=web": true, "app == web": true, "app=db": false, "app=web,tier=tin": false,
		"app!=db": true, "app!=web": false, "zone!=a": true, "empty": true, "zone": false, "!zone": true, "!app": false,
		"zone=": false, "app in (db, web), tier": true, "app in (db)": false, "app notin (db,web)": false, "tier,zone notin (a,b)": true,
	} {
		if s, err := sheep.ParseSelector(text); err != nil || s.Matches(labels) != want {
			t.Errorf("%q: %v, want it to match: %t", text, err, want)
		}
	}
	for _, text := range []string{",", "a,", "a in (b", "a of (b)", "a in (b) c", "!a=b", "a>1", "in (a)"} {
		if _, err := sheep.ParseSelector(text); !errors.Is(err, sheep.ErrInvalid) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func FuzzLabelsMatchThemselves(f *testing.F) {
	f.Add("b=2,a=x y")
	f.Add("a in (b,c),!d")
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = sheep.ParseSelector(text)
		l, err := sheep.ParseLabels(text)
		if s, bad := sheep.ParseSelector(string(l)); err == nil && (bad != nil || !l.Valid() || !s.Matches(l)) {
			t.Errorf("%q: %v", l, bad)
		}
	})
}
