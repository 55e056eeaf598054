package powerfs

import (
	"testing"

	"sheepdog/tests/lib/tier"
)

// ForTest mounts a disk for the length of a test, which is skipped where there is no FUSE.
func ForTest(t *testing.T) *FS {
	t.Helper()
	if err := Available(); err != nil {
		tier.Skip(t, tier.Machine, "no FUSE here: %v", err)
	}
	disk, err := Mount(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := disk.Unmount(); err != nil {
			t.Error(err)
		}
	})
	return disk
}
