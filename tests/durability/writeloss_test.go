package durability_test

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/rig"
)

// TestAFlushReportsWritesThatDiedWithTheirOwner kills the gateway of a client
// that has not flushed, and all nodes that have copies. The client lives on: the
// first flush that it sends elsewhere fails, and it alone.
func TestAFlushReportsWritesThatDiedWithTheirOwner(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 4, Args: []string{"-V", "128"}}) // a death moves no objects among the others
	c.Format(3, "-V")
	owner, alive := c.Nodes[0], c.Nodes[3]
	for _, tt := range []struct {
		name    string
		deaths  []*harness.Node
		reopens bool // a client that begins anew takes the disk over
		lost    bool
	}{
		{"all holders and the owner have died", c.Nodes[:3], false, true},
		{"they have died and the disk was opened anew", c.Nodes[:3], true, false},
		{"the owner has died", []*harness.Node{owner}, false, false},
		{"the owner and another have died", []*harness.Node{owner, c.Nodes[1]}, false, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			ctx, name := t.Context(), fmt.Sprintf("disk%d", len(tt.name))
			c.Dog("vdi", "create", name, "16M")
			dev, err := native.Open(ctx, native.Config{Servers: []string{owner.Addr(), alive.Addr()}, WriteBack: true}, name)
			if err != nil {
				t.Fatal(err)
			}
			defer dev.Close()
			change(t, dev)
			flush(t, dev, false)
			change(t, dev)
			for _, n := range tt.deaths {
				n.Kill()
			}
			for _, n := range tt.deaths {
				n.Start()
			}
			c.WaitRecovered()
			if tt.reopens {
				rig.LockVolume(t, alive, name)
			}
			flush(t, dev, tt.lost)
			flush(t, dev, false)
			change(t, dev)
			flush(t, dev, false)
		})
	}
}

// change writes to the disk without a flush.
func change(t *testing.T, dev *native.Disk) {
	t.Helper()
	if err := dev.WriteAt(t.Context(), bytes.Repeat([]byte("data"), 1024), 0); err != nil {
		t.Fatal(err)
	}
}

// flush flushes the disk, and expects to be told of a loss or not.
func flush(t *testing.T, dev *native.Disk, lost bool) {
	t.Helper()
	var want error
	if lost {
		want = native.IOError
	}
	if err := dev.Flush(t.Context()); !errors.Is(err, want) {
		t.Errorf("flush: %v, want %v", err, want)
	}
}
