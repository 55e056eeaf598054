package main

import (
	"os"
	"path/filepath"
	"testing"
)

func TestANodeCollectsGarbageEarlyUnlessGOGCIsSet(t *testing.T) {
	for gogc, want := range map[string]string{"": "50", "200": "200"} {
		t.Setenv("GOGC", gogc)
		r := sheepIn(t, "tells GOGC", "-f", "ST")
		r.status()
		if got, err := os.ReadFile(filepath.Join(r.dir, "gogc")); string(got) != want {
			t.Errorf("with GOGC=%s the node has %q (%v), want %s", gogc, got, err, want)
		}
	}
}
