package rig

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
)

// NoError fails the test if one of errs is not nil.
func NoError(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// Timeout bounds waits for things that take no time when all is well.
const Timeout = 2 * time.Minute

// WantSameFiles fails the test unless got is what the file image holds.
func WantSameFiles(t *testing.T, what, image, got string) {
	t.Helper()
	want, err := os.ReadFile(image)
	if err != nil {
		t.Fatal(err)
	}
	if err := FirstDifference(want, []byte(got)); err != nil {
		t.Errorf("%s: %v", what, err)
	}
}

// FirstDifference names the first byte in which got differs from want. It returns nil if they are equal.
func FirstDifference(want, got []byte) error {
	if bytes.Equal(want, got) {
		return nil
	}
	for i := range min(len(want), len(got)) {
		if want[i] != got[i] {
			return fmt.Errorf("differs at byte %d: %#02x, want %#02x", i, got[i], want[i])
		}
	}
	return fmt.Errorf("has %d bytes, want %d", len(got), len(want))
}

// WantDisk compares a disk, or with args a snapshot, with what it has to hold.
func WantDisk(t *testing.T, c *harness.Cluster, name string, want []byte, args ...string) {
	t.Helper()
	got := c.Dog(append([]string{"vdi", "read", name}, args...)...)
	if got != string(want) {
		t.Errorf("%s %v has changed", name, args)
	}
}
