package rig

import (
	"context"
	"encoding/binary"
	"fmt"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/native"
)

// WithCache returns the options for an object cache that is smaller than the tests' disks.
func WithCache() []string { return []string{"-w", "size=16M"} }

// ShutDownC ends a cluster of C sheepdog. Of six of its sheep some may miss the shutdown.
func ShutDownC(c *harness.Cluster) {
	c.Dog("cluster", "shutdown")
	for _, n := range c.Nodes {
		n.Wait(2 * time.Second)
	}
	c.Kill()
}

// UntilListed waits until the first sheep lists so many, because the others have
// gone on without one that is stopped.
func UntilListed(c *harness.Cluster, nodes int) {
	c.Until(fmt.Sprintf("a list of %d sheep", nodes), func(ctx context.Context) error {
		s, err := native.Ask(ctx, c.Nodes[0].Addr(), native.Stat)
		if err == nil && len(s.Nodes) != nodes {
			err = fmt.Errorf("it lists %d", len(s.Nodes))
		}
		return err
	})
}

// Counter returns a function that says whether each client has made n writes
// since.
func Counter(clients []*Client) func(n int64) error {
	before := make([]int64, len(clients))
	for i, cl := range clients {
		before[i] = cl.Load.Writes()
	}
	return func(n int64) error {
		for i, cl := range clients {
			if made := cl.Load.Writes() - before[i]; made < n {
				return fmt.Errorf("%s has made %d", cl.Name, made)
			}
		}
		return nil
	}
}

// Healthy returns nil if dog cluster health says ok at n.
func Healthy(c *harness.Cluster, n *harness.Node) error {
	if r := c.RunDog(n, nil, "cluster", "health"); r.Code != 0 {
		return fmt.Errorf("dog cluster health ended with %d:\n%s", r.Code, r.Stdout)
	}
	return nil
}

// OpenNative opens a volume over the native protocol at the first node.
func OpenNative(t *testing.T, c *harness.Cluster, name string) *native.Disk {
	t.Helper()
	d, err := native.Open(t.Context(), native.Config{Servers: c.Addrs(0)}, name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	return d
}

// VDIIDOf returns the number of a working VDI.
func VDIIDOf(t *testing.T, c *harness.Cluster, name string) uint32 {
	t.Helper()
	b, err := native.Ask(t.Context(), c.Nodes[0].Addr(), func(ctx context.Context, conn *native.Conn) (uint32, error) {
		resp, err := conn.Do(ctx, &native.Request{
			Proto: 1, Op: native.OpGetVDIInfo, Flags: native.FlagWrite, Data: append(native.Name(name), native.Name("")...),
		})
		if err == nil {
			err = resp.Err()
		}
		if err != nil {
			return 0, err
		}
		return binary.LittleEndian.Uint32(resp.Body[4:]), nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// LockVolume sends what QEMU sends when it opens a disk.
func LockVolume(t *testing.T, n *harness.Node, name string) {
	t.Helper()
	conn, err := native.Dial(t.Context(), n.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	resp, err := conn.Do(t.Context(), &native.Request{Proto: 1, Op: native.OpLockVDI, Flags: native.FlagWrite, Data: append(native.Name(name), native.Name("")...)})
	if err == nil {
		err = resp.Err()
	}
	if err != nil {
		t.Fatalf("lock %s: %v", name, err)
	}
}
