package gossip

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestLogStore(t *testing.T) {
	cfg := Config{Dir: t.TempDir()}.withDefaults()
	s, err := openDataDir(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if first, err := s.FirstIndex(); first != 0 || err != nil {
		t.Errorf("an empty log begins with %d (%v)", first, err)
	}
	var logs []*raft.Log
	for i := range uint64(1000) {
		logs = append(logs, &raft.Log{
			Index: i + 1, Term: i/100 + 1, Type: raft.LogType(i % 3),
			Data: bytes.Repeat([]byte{byte(i)}, int(i%300)), AppendedAt: time.Unix(int64(i)+1, 5),
		})
	}
	if err := s.StoreLogs(logs); err != nil {
		t.Fatal(err)
	}
	if err := s.DeleteRange(1, 700); err != nil {
		t.Fatal(err)
	}
	if err := s.DeleteRange(951, 1000); err != nil {
		t.Fatal(err)
	}
	if err := s.SetUint64([]byte("term"), 1<<40); err != nil {
		t.Fatal(err)
	}
	if err := s.close(); err != nil {
		t.Fatal(err)
	}
	if s, err = openDataDir(cfg); err != nil {
		t.Fatal(err)
	}
	defer s.close()
	first, _ := s.FirstIndex()
	last, _ := s.LastIndex()
	if first != 701 || last != 950 {
		t.Errorf("the log has the entries %d to %d, want 701 to 950", first, last)
	}
	for i := first; i <= last; i++ {
		var got raft.Log
		if err := s.GetLog(i, &got); err != nil {
			t.Fatal(err)
		}
		want := *logs[i-1]
		if !got.AppendedAt.Equal(want.AppendedAt) || got.Term != want.Term || got.Type != want.Type || !bytes.Equal(got.Data, want.Data) {
			t.Fatalf("entry %d is %+v, was %+v", i, got, want)
		}
	}
	if err := s.GetLog(700, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("a deleted entry: %v", err)
	}
	if n, err := s.GetUint64([]byte("term")); n != 1<<40 || err != nil {
		t.Errorf("term %d (%v)", n, err)
	}
	if _, err := openDataDir(cfg); err == nil || !strings.Contains(err.Error(), "another process") {
		t.Errorf("a second one opens: %v", err)
	}
	if err := errors.Join(s.SetUint64([]byte("a"), 1), s.SetUint64([]byte("z"), 1), s.wipe()); err != nil {
		t.Fatal(err)
	}
	for _, bucket := range []string{logBucket, stableBucket} {
		if left, _, err := s.db.Bounds(bucket); left != nil || err != nil {
			t.Errorf("a wipe has left the key %q in %s (%v)", left, bucket, err)
		}
	}
}

func TestRottenLogEntryIsRefused(t *testing.T) {
	b := appendLog(nil, &raft.Log{Term: 3, Type: raft.LogCommand, Data: []byte("data"), Extensions: []byte("ext")})
	var l raft.Log
	if err := decodeLog(b, &l); err != nil || string(l.Data) != "data" || string(l.Extensions) != "ext" {
		t.Fatalf("decoded %+v (%v)", l, err)
	}
	for i := range b {
		bad := bytes.Clone(b)
		bad[i] ^= 0x10
		if err := decodeLog(bad, &l); !errors.Is(err, errCorrupt) {
			t.Errorf("byte %d flipped: %v", i, err)
		}
	}
}

// TestAClusterThatWasBeingBegunIsNotForgotten ends a node when it has noted that it begins a
// cluster, and not yet that it belongs to it. Another one may have heard of that cluster.
func TestAClusterThatWasBeingBegunIsNotForgotten(t *testing.T) {
	cfg, want := Config{Dir: t.TempDir()}.withDefaults(), clusterID{uuid: [16]byte{1}}
	h, err := openDataDir(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(h.put(selfBucket, foundedKey, want.append(nil)), h.close()); err != nil {
		t.Fatal(err)
	}
	if h, err = openDataDir(cfg); err != nil {
		t.Fatal(err)
	}
	defer h.close()
	if got, err := h.clusterID(); got != want || err != nil {
		t.Errorf("the node belongs to %v (%v), want %v", got, err, want)
	}
}

func TestARecoveryIsBegunSoonOrNotAtAll(t *testing.T) {
	h, err := openDataDir(Config{Dir: t.TempDir()}.withDefaults())
	if err != nil {
		t.Fatal(err)
	}
	defer h.close()
	want := clusterID{uuid: [16]byte{1}, forced: 1}
	if err := h.askRecovery(want); err != nil {
		t.Fatal(err)
	}
	if id, recent, err := h.recovery(); id != want || !recent || err != nil {
		t.Errorf("after the request: %v, recent %t (%v)", id, recent, err)
	}
	for name, ago := range map[string]time.Duration{"an hour later": time.Hour, "after a start of the machine": -time.Hour} {
		at := be.AppendUint64(want.append(nil), uint64(h.clock()-int64(ago)))
		if err := h.put(selfBucket, recoverKey, at); err != nil {
			t.Fatal(err)
		}
		if id, recent, err := h.recovery(); id != want || recent || err != nil {
			t.Errorf("%s: %v, recent %t (%v)", name, id, recent, err)
		}
	}
}
