package gossip_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/auth/authtest"
)

// fuzzedNode starts a cluster of one node for all inputs of a fuzz target.
func fuzzedNode(f *testing.F, keys *auth.Keyring) (addr string) {
	var cfg gossip.Config
	cfg.Dir, cfg.Bind, cfg.Keys, cfg.NewCluster = f.TempDir(), freeAddress(), keys, true
	cfg.Advertise = cfg.Bind
	d := gossip.New(cfg)
	var wg sync.WaitGroup
	wg.Go(func() { d.Run(f.Context(), cluster.Self{Incarnation: 1, Hello: []byte("hello")}, &machine{}) })
	f.Cleanup(wg.Wait)
	await(f, "lease", func() bool { return d.Lease() == nil })
	return cfg.Bind.String()
}

// exchange sends bytes over a new stream, and returns all that the node answers. The node
// must close the stream.
func exchange(t *testing.T, addr string, b []byte) string {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(timeout))
	conn.Write(b)
	conn.(*net.TCPConn).CloseWrite()
	answer, err := io.ReadAll(conn)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal("the node keeps a stream that has ended")
	}
	return string(answer)
}

func preamble(kind byte) []byte {
	return slices.Concat([]byte("SHEEP\x01"), []byte{kind}, make([]byte, 24))
}

func controlRequest(path, body string) []byte {
	return fmt.Appendf(preamble('c'), "POST /1/%s HTTP/1.1\r\nHost: sheep\r\nContent-Length: %d\r\n\r\n%s", path, len(body), body)
}

// FuzzPreamble begins streams with any bytes. A closed node answers at most with a demand
// for the key, or with an alert of TLS.
func FuzzPreamble(f *testing.F) {
	for _, seed := range [][]byte{preamble('r'), preamble('g'), preamble('x'), controlRequest("status", "{}"), []byte("\x16\x03\x01\x00\x04\x01\x00\x00\x00")} {
		f.Add(seed)
	}
	open, closed := fuzzedNode(f, nil), fuzzedNode(f, authtest.NewKeyring(f))
	f.Fuzz(func(t *testing.T, b []byte) {
		exchange(t, open, b[:min(len(b), len(preamble(0)))])
		if got := exchange(t, closed, b); got != "" && got[0] != 0x15 && !strings.HasPrefix(got, "HTTP/1.1 401") {
			t.Errorf("a closed node answers %q", got)
		}
	})
}

// FuzzControl sends any control request to an open node. Its handler must answer, which it
// does not after a panic.
func FuzzControl(f *testing.F) {
	for path := range strings.FieldsSeq("leader term add-server apply renew read-index status recover peers timeline") {
		f.Add(path, `{"id":"a","addr":"127.0.0.1:1","cluster":"AAAA","term":1,"member":7}`)
	}
	addr := fuzzedNode(f, nil)
	f.Fuzz(func(t *testing.T, path, body string) {
		if got := exchange(t, addr, controlRequest(url.PathEscape(path), body)); !strings.HasPrefix(got, "HTTP/1.1 ") {
			t.Errorf("the node answers %q", got)
		}
	})
}
