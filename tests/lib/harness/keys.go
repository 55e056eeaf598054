package harness

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"sheepdog/sheep/rpc/auth"
)

// KeyFile returns where the programs of host i look for the cluster key.
func (h *Hosts) KeyFile(i int) string { return h.keyFile(h.hosts[i]) }

func (h *Hosts) keyFile(s space) string { return filepath.Join(h.Dir, fmt.Sprintf("%d.key", s.pid)) }

func (h *Hosts) shareKey() {
	h.t.Helper()
	if err := auth.Create(h.KeyFile(0)); err != nil {
		h.t.Fatal(err)
	}
	for i := 1; i < len(h.hosts); i++ {
		h.CopyKey(0, i)
	}
}

// CopyKey copies the key file of one host to another.
func (h *Hosts) CopyKey(from, to int) {
	h.t.Helper()
	key, err := os.ReadFile(h.KeyFile(from))
	if err == nil {
		err = os.WriteFile(h.KeyFile(to), key, 0o600)
	}
	if err != nil {
		h.t.Fatal(err)
	}
}

// RemoveKeys removes the key files of some hosts.
func (h *Hosts) RemoveKeys(hosts ...int) {
	h.t.Helper()
	for _, i := range hosts {
		if err := os.Remove(h.KeyFile(i)); err != nil {
			h.t.Fatal(err)
		}
	}
}

// DialFrom opens a TCP connection from host i to a port of host to. The connection fails
// after the harness's timeout, and closes when the test ends.
func (h *Hosts) DialFrom(i, to, port int) net.Conn {
	h.t.Helper()
	var conn net.Conn
	h.On(i, func() (err error) {
		conn, err = net.DialTimeout("tcp", net.JoinHostPort(HostAddr(to), strconv.Itoa(port)), timeout)
		return err
	})
	h.t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(timeout))
	return conn
}

// On calls open in the network of host i, where its sockets stay. The test ends if open fails.
func (h *Hosts) On(i int, open func() error) {
	h.t.Helper()
	ns, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", h.hosts[i].pid))
	if err != nil {
		h.t.Fatal(err)
	}
	defer ns.Close()
	var wg sync.WaitGroup
	wg.Go(func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		if err = unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err == nil {
			err = open()
		}
	})
	wg.Wait()
	if err != nil {
		h.t.Fatal(err)
	}
}
