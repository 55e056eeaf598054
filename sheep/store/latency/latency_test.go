package latency_test

import (
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep/store/latency"
)

func TestWhenADriveIsSlow(t *testing.T) {
	// Each letter is a probe, 5 s after the last: fast, slow, or a stall of a minute.
	took := map[rune]time.Duration{'f': time.Millisecond, 's': 200 * time.Millisecond, 'S': time.Minute}
	for probes, want := range map[string]bool{
		"ffffffff": false, "fSffffff": false, "fSSfffff": false, "sfsfsfsf": false, "fffsss": false,
		"fffssss": true, "sssfs": true, "ssssfsfsfs": true, "ssssfff": true, "ssssffff": false,
	} {
		synctest.Test(t, func(t *testing.T) {
			var g latency.Gauge
			for _, probe := range probes {
				time.Sleep(5*time.Second + took[probe])
				g.Add(took[probe])
			}
			if _, got := g.Read(); got != want {
				t.Errorf("after the probes %s: slow is %t", probes, got)
			}
		})
	}
}
