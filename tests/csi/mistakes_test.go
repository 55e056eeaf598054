package csi_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"

	"sheepdog/tests/lib/rig"
)

func TestMistakesOnANode(t *testing.T) {
	w := newNode(t, 1)
	for _, try := range []func(*world){readersOfNothing, aSecondPod, aNameUsedAgain, aBrokenFsck} {
		try(w)
		w.wantBare()
	}
}

// readersOfNothing claims an empty volume with ReadOnlyMany.
func readersOfNothing(w *world) {
	c := w.claim(claim{name: "empty", size: 16 * mib, mode: rox})
	c.reattach()
	w.want(c.stage(), codes.FailedPrecondition, "is empty, and a reader formats nothing")
	rig.NoError(w.t, rig.SameBytes(w.read(c.name, mib), make([]byte, mib), 0))
}

func aSecondPod(w *world) {
	c := w.claim(claim{name: "single", kind: block, size: mib, mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER})
	c.up()
	w.want(c.publish("second", false), codes.FailedPrecondition, "another pod")
	c.down()
}

// aNameUsedAgain checks that the record of a format does not pass to the next volume with the name.
func aNameUsedAgain(w *world) {
	for range 2 {
		c := w.claim(claim{name: "twice", size: 16 * mib})
		var st unix.Statfs_t
		if err := unix.Statfs(c.up(), &st); st.Bsize != 4096 { // those of 1 KiB would stay with a volume that grows
			w.t.Errorf("the blocks have %d bytes: %v", st.Bsize, err)
		}
		c.down()
		rig.NoError(w.t, c.delete())
	}
}

func aBrokenFsck(w *world) {
	c := w.claim(claim{name: "unchecked", size: 16 * mib})
	c.up()
	c.down()
	dir := w.t.TempDir()
	rig.NoError(w.t, os.WriteFile(filepath.Join(dir, "e2fsck"), []byte("#!/bin/sh\nexit 8\n"), 0o700))
	w.t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	w.node.kill()
	w.restartNode()
	c.reattach()
	w.want(c.stage(), codes.Unavailable, "e2fsck")
}
