package units_test

import (
	"testing"
	"time"

	"sheepdog/sheep/base/units"
)

func TestParseDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"90": 90 * time.Second, "1h30m": 90 * time.Minute, "2d": 48 * time.Hour, "1d12h": 36 * time.Hour, "50ms": 50 * time.Millisecond,
		"": 0, "0": 0, "0d": 0, "d": 0, "-1s": 0, "-1d": 0, "1d-1h": 0, "1d5": 0, "1.5d": 0, "999999d": 0, "soon": 0,
	} {
		if got, err := units.ParseDuration(text); got != want || (err != nil) != (want == 0) {
			t.Errorf("%q: got %v and %v, want %v", text, got, err, want)
		}
	}
}
