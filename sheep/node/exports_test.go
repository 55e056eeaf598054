package node

import (
	"errors"
	"fmt"
	"slices"
	"syscall"
	"testing"

	"sheepdog/sheep"
)

func TestWhatTheNameOfAnExportStandsFor(t *testing.T) {
	for name, want := range map[string][]selection{
		"disk":       {{name: "disk"}},
		"disk@tag":   {{name: "disk@tag"}, {name: "disk", tag: "tag"}},
		"disk@a@b":   {{name: "disk@a@b"}, {name: "disk@a", tag: "b"}, {name: "disk", tag: "a@b"}},
		"disk:3":     {{name: "disk:3"}, {name: "disk", snapID: 3}},
		"disk@tag:3": {{name: "disk@tag:3"}, {name: "disk", tag: "tag:3"}, {name: "disk@tag", snapID: 3}},
		"disk:0":     {{name: "disk:0"}},
	} {
		if got := selections(name); !slices.Equal(got, want) {
			t.Errorf("%q stands for %+v, want %+v", name, got, want)
		}
	}
}

// TestAClientIsNotToldThatItsSheepEnds: a guest would take it for an error of its disk.
func TestAClientIsNotToldThatItsSheepEnds(t *testing.T) {
	for _, why := range []error{sheep.ErrShutdown, sheep.ErrKilled, sheep.ErrCluster} {
		if err := withErrno(fmt.Errorf("take the ownership of a VDI: %w", why)); !errors.Is(err, syscall.ESHUTDOWN) {
			t.Errorf("%v becomes %v, want %v", why, err, syscall.ESHUTDOWN)
		}
	}
}
