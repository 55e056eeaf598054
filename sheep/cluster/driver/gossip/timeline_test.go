package gossip_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"io"
	"math"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// A stranger speaks to the port of a cluster without a key.
type stranger struct {
	t       *testing.T
	addr    string
	cluster []byte // as the node at addr tells it
}

func newStranger(t *testing.T, n *node) *stranger {
	t.Helper()
	s := &stranger{t: t, addr: n.addr(), cluster: make([]byte, 24)}
	var status struct{ Cluster []byte }
	if err := json.Unmarshal(s.ask("/1/status", nil), &status); err != nil {
		t.Fatal(err)
	}
	s.cluster = status.Cluster
	return s
}

// forced returns the ID of the cluster after so many forced recoveries.
func (s *stranger) forced(n uint32) []byte {
	id := slices.Clone(s.cluster)
	binary.LittleEndian.PutUint32(id[16:], n)
	return id
}

// open opens a stream.
func (s *stranger) open(kind byte) net.Conn {
	s.t.Helper()
	conn, err := net.Dial("tcp", s.addr)
	if err != nil {
		s.t.Fatal(err)
	}
	if _, err := conn.Write(slices.Concat([]byte("SHEEP\x01"), []byte{kind}, s.cluster)); err != nil {
		s.t.Fatal(err)
	}
	return conn
}

// ask sends a request and returns the answer.
func (s *stranger) ask(path string, body any) []byte {
	s.t.Helper()
	conn := s.open('c')
	defer conn.Close()
	b, err := json.Marshal(body)
	if err != nil {
		s.t.Fatal(err)
	}
	client := http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return conn, nil }}, Timeout: timeout}
	resp, err := client.Post("http://"+s.addr+path, "application/json", bytes.NewReader(b))
	if err != nil {
		s.t.Fatal(err)
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err != nil {
		s.t.Fatal(err)
	}
	return answer
}

// TestClaimOfANewerTimelineChangesNothing tells every node that recovery was
// forced somewhere, once or as often as can be counted.
func TestClaimOfANewerTimelineChangesNothing(t *testing.T) {
	t.Parallel()
	nodes := begin(t, 3)
	want := propose(t, nodes, "kept")
	for _, forced := range []uint32{1, 1000, math.MaxUint32} {
		for _, n := range nodes {
			s := newStranger(t, n)
			s.ask("/1/add-server", map[string]any{"id": "feedfeedfeedfeed", "addr": "127.0.0.1:9", "cluster": s.forced(forced)})
			s.ask("/1/recover", map[string]any{"id": "feedfeedfeedfeed", "cluster": s.forced(forced)})
		}
	}
	time.Sleep(10 * hasty().Heartbeat) // for who would act on it, which nobody can be asked
	for _, n := range nodes {
		select {
		case err := <-n.done:
			t.Fatalf("a node has ended: %v", err)
		default:
		}
	}
	if got := propose(t, nodes, "on"); !slices.Equal(got[:len(want)], want) {
		t.Errorf("the log begins with %v, it was %v", got, want)
	}
}

// TestLogThatIsGivenUpIsSetAside has a node follow a forced recovery, and finds its
// old log where the next start has put it.
func TestLogThatIsGivenUpIsSetAside(t *testing.T) {
	t.Parallel()
	nodes := begin(t, 3)
	awaitVoters(t, nodes[0], 3, 0)
	propose(t, nodes, "old")
	for _, n := range nodes[:2] {
		n.stop()
	}
	nodes[2].force()
	nodes[2].awaitRejoin()
	awaitMembers(t, nodes[2:], 1)
	want := propose(t, nodes[2:], "new")
	nodes[0].start().awaitRejoin()
	awaitMembers(t, []*node{nodes[0], nodes[2]}, 2)
	if got := propose(t, []*node{nodes[0], nodes[2]}, "both"); !slices.Equal(got[:len(want)], want) {
		t.Errorf("the log begins with %v, it was %v", got, want)
	}
	kept, err := filepath.Glob(filepath.Join(nodes[0].cfg.Dir, "old-*", "raft.db"))
	if err != nil || len(kept) != 1 {
		t.Fatalf("the old log is at %v (%v)", kept, err)
	}

	// Whoever needs it puts it back. All others are gone.
	nodes[0].stop()
	nodes[2].stop()
	old := nodes[1]
	old.cfg.Dir = filepath.Dir(kept[0])
	old.start().force()
	old.awaitRejoin()
	awaitMembers(t, []*node{old}, 1)
	if _, messages, _ := old.state(); !slices.ContainsFunc(messages, func(m string) bool { return strings.HasPrefix(m, "old-") }) {
		t.Errorf("the old log tells %v", messages)
	}
}
