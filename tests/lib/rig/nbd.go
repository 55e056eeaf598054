package rig

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/nbdclient"
)

// Put writes n bytes of noise at off and returns them.
func Put(t *testing.T, dev *nbdclient.Client, rng *rand.Rand, off int64, n int) []byte {
	t.Helper()
	p := Random(rng, n)
	if err := dev.WriteAt(t.Context(), p, off); err != nil {
		t.Fatalf("write %d bytes at %d: %v", n, off, err)
	}
	return p
}

// Expect fails the test unless the export has want at off.
func Expect(t *testing.T, dev *nbdclient.Client, off int64, want []byte) {
	t.Helper()
	got := make([]byte, len(want))
	if err := dev.ReadAt(t.Context(), got, off); err != nil {
		t.Fatalf("read %d bytes at %d: %v", len(want), off, err)
	}
	if !bytes.Equal(got, want) {
		t.Fatalf("%d bytes at %d are not what was written", len(want), off)
	}
}

// NBDCluster starts a formatted cluster whose nodes export their disks on the
// UNIX socket nbd.sock in their directories.
func NBDCluster(t *testing.T, nodes, copies int, args ...string) *harness.Cluster {
	t.Helper()
	c := harness.New(t, harness.Config{Nodes: nodes, Args: args})
	WithNBD(c.Nodes)
	for _, n := range c.Nodes {
		n.Start()
		c.WaitJoined()
	}
	c.Format(copies)
	return c
}

// WithNBD has nodes export their disks from the next start on.
func WithNBD(nodes []*harness.Node) {
	for _, n := range nodes {
		n.Args = append(n.Args[:len(n.Args):len(n.Args)], "--nbd", "unix:"+NBDSocket(n))
	}
}

// NBDSocket returns the NBD socket of a node.
func NBDSocket(n *harness.Node) string { return filepath.Join(n.Dir, "nbd.sock") }

// NBDURI names an export of n for clients that take URIs.
func NBDURI(n *harness.Node, export string) string {
	return "nbd+unix:///" + export + "?socket=" + NBDSocket(n)
}

// DialNBD connects to an export of n until the test ends. Unless the export names a client, the
// connections to each node are one client. The test's process would pass for one that fails over.
func DialNBD(t *testing.T, n *harness.Node, export string) *nbdclient.Client {
	t.Helper()
	if export != "" && !strings.Contains(export, "/client=") {
		export += fmt.Sprintf("/client=node%d", n.ID)
	}
	dev, err := nbdclient.Dial(t.Context(), "unix:"+NBDSocket(n), export)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dev.Close() })
	return dev
}
