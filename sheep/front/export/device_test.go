package export

import (
	"errors"
	"fmt"
	"syscall"
	"testing"

	"sheepdog/sheep"
)

// TestAClientIsNotToldThatItsSheepEnds: a guest would take it for an error of its disk.
func TestAClientIsNotToldThatItsSheepEnds(t *testing.T) {
	for _, why := range []error{sheep.ErrShutdown, sheep.ErrKilled, sheep.ErrCluster} {
		if err := withErrno(fmt.Errorf("take the ownership of a VDI: %w", why)); !errors.Is(err, syscall.ESHUTDOWN) {
			t.Errorf("%v becomes %v, want %v", why, err, syscall.ESHUTDOWN)
		}
	}
}
