package volumes_test

import (
	"path/filepath"
	"testing"

	"sheepdog/tests/lib/rig"
)

// TestALargeDeletionEndsInTheBackground kills the daemon right after the answer. The next
// one must find the deletion in its store.
func TestALargeDeletionEndsInTheBackground(t *testing.T) {
	t.Parallel()
	const objects = 600
	c := rig.NBDCluster(t, 1, 1, "-n")
	n := c.Nodes[0]
	c.Dog("vdi", "create", "plain", "4G")
	c.Dog("vdi", "create", "-y", "hyper", "4G")
	names := []string{"plain", "hyper"}
	for _, name := range names {
		dev := rig.DialNBD(t, n, name)
		for i := range int64(objects) {
			if err := dev.WriteAt(t.Context(), []byte("wool"), i<<22); err != nil {
				t.Fatal(err)
			}
		}
		dev.Close()
	}
	dataObjects := func() int {
		files, _ := filepath.Glob(filepath.Join(n.Dir, "obj", "00??????????????"))
		return len(files)
	}
	for _, name := range names {
		c.Dog("vdi", "delete", name)
	}
	n.Kill()
	if dataObjects() == 0 {
		t.Error("dog has waited for all objects")
	}
	c.StartAll()
	c.Dog("vdi", "create", "plain", "4M")
	c.Dog("vdi", "trash", "purge", "-f") // waits for the deletions
	if left := dataObjects(); left > 0 {
		t.Errorf("%d objects are left", left)
	}
	c.Dog("cluster", "check")
}
