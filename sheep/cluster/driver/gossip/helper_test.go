package gossip_test

import (
	"math/rand/v2"
	"net/netip"
	"os"
	"syscall"
	"testing"
)

// freeAddress returns an address of this machine that no other test meets, also while
// its node is stopped: a random host of 127.0.0.0/8 with a random port. The port is below
// the range from which the kernel takes those of outgoing connections.
func freeAddress() netip.AddrPort {
	host := netip.AddrFrom4([4]byte{127, 1 + byte(rand.IntN(254)), byte(rand.IntN(256)), 1 + byte(rand.IntN(254))})
	return netip.AddrPortFrom(host, uint16(10000+rand.IntN(20000)))
}

// quickDir returns a directory that is removed after the test. It is in memory if there
// is a GiB of room: the nodes of these tests wait for half a second, and a disk that
// others use can take longer.
func quickDir(t *testing.T) string {
	t.Helper()
	const memory = "/dev/shm"
	var fs syscall.Statfs_t
	if err := syscall.Statfs(memory, &fs); err != nil || fs.Bavail*uint64(fs.Bsize) < 1<<30 {
		return t.TempDir()
	}
	dir, err := os.MkdirTemp(memory, "sheep-gossip-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}
