package vfs

import (
	"errors"
	"os"
	"testing"
)

// A full store accepts only writes to dense ranges.
func TestReservedSpaceIsDense(t *testing.T) {
	const size = 1 << 20
	dir, err := OS(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	f, err := dir.Open("object", os.O_CREATE)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	check := func(after string, failure error, want bool) {
		if got, err := f.Dense(0, size); got != want || failure != nil || err != nil {
			t.Errorf("after %s: got %v, %v; want %v", after, got, errors.Join(failure, err), want)
		}
	}
	check("Truncate", f.Truncate(size), false)
	check("Reserve", f.Reserve(0, size), true)
	check("Punch", f.Punch(size/2, size/4), false)
}
