package clients_test

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// TestFewFilesMayBeOpen exceeds a sheep's limit of open files with idle connections
// and with objects. An active client is still served, and no copy is marked bad.
func TestFewFilesMayBeOpen(t *testing.T) {
	const limit, idle, objects = 400, 600, 250
	p := harness.Build(t)
	sheep := filepath.Join(t.TempDir(), "sheep")
	script := fmt.Sprintf("#!/bin/sh\nulimit -n %d\nexec %q \"$@\"\n", limit, p.Sheep)
	if err := os.WriteFile(sheep, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	c := harness.Start(t, harness.Config{Sheep: sheep, Dog: p.Dog, Args: []string{"--journal-size", "16M"}})
	c.Format(3)
	c.Dog("vdi", "create", "disk", fmt.Sprint(objects*4<<20))
	for range idle {
		for _, n := range c.Nodes {
			nc, err := net.Dial("tcp", n.Addr())
			if err != nil {
				t.Fatal(err)
			}
			defer nc.Close()
		}
	}
	d := rig.OpenNative(t, c, "disk")
	block, got := make([]byte, 4096), make([]byte, 4096)
	for i := range int64(objects) {
		rig.Pattern(block, 3, i*d.ObjectSize())
		if err := d.WriteAt(t.Context(), block, i*d.ObjectSize()); err != nil {
			t.Fatalf("write: %v", err)
		}
	}
	for i := range int64(objects) {
		rig.Pattern(block, 3, i*d.ObjectSize())
		if err := d.ReadAt(t.Context(), got, i*d.ObjectSize()); err != nil || !bytes.Equal(got, block) {
			t.Fatalf("read of object %d: %v, or other bytes", i, err)
		}
	}
	for _, n := range c.Nodes {
		if !n.Alive() {
			t.Fatalf("node %d has ended", n.ID)
		}
		if bytes.Contains([]byte(n.Log()), []byte("cannot be read")) {
			t.Errorf("a copy of node %d passed for damaged", n.ID)
		}
	}
	c.Check("disk")
}
