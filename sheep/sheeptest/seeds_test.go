package sheeptest_test

import (
	"testing"

	"sheepdog/sheep/sheeptest"
)

func TestRandRepeats(t *testing.T) {
	draw := func(long, seed string) uint64 {
		t.Setenv("SHEEP_TEST_LONG", long)
		t.Setenv("SHEEP_TEST_SEED", seed)
		return sheeptest.Rand(t).Uint64()
	}
	for _, test := range []struct {
		name string
		a, b uint64
		same bool
	}{
		{"the default seed twice", draw("", ""), draw("", ""), true},
		{"two nights", draw("1", ""), draw("1", ""), false},
		{"a named seed, by night and by day", draw("1", "7"), draw("", "7"), true},
		{"two named seeds", draw("", "7"), draw("", "8"), false},
	} {
		if (test.a == test.b) != test.same {
			t.Errorf("%s: got %d and %d, want the same: %v", test.name, test.a, test.b, test.same)
		}
	}
}
