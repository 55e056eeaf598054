package zookeeper

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/clustertest"
	"sheepdog/sheep/cluster/driver/external"
	"sheepdog/tests/lib/harness"
)

func TestMain(m *testing.M) {
	os.Exit(clustertest.Main(m, func(place string) cluster.Driver {
		server, path, _ := strings.Cut(place, " ")
		return New([]string{server}, path, external.Config{})
	}))
}

func TestDriver(t *testing.T) {
	t.Parallel()
	port := harness.FreePort(t)
	harness.ZooKeeper(t, port)
	cfg := external.Config{}.WithDefaults()
	clustertest.Drivers(t, clustertest.Suite{
		Place: func(*testing.T) string { return fmt.Sprintf("%v /tests/%s", port, rand.Text()) },
		Lease: cfg.Lease(), Expel: cfg.Timeout, Slow: true,
	})
}

// A follower runs a log. It blocks the log until the test takes the next event.
type follower struct {
	t          *testing.T
	checkpoint []byte
	outbox     chan []byte
	events     chan []byte // the checkpoint, then the records; closed when the log ends
	err        error       // of the log, once events is closed
}

func startFollower(t *testing.T, checkpoint []byte, servers ...string) *follower {
	f := &follower{t: t, checkpoint: checkpoint, outbox: make(chan []byte, 1), events: make(chan []byte)}
	go func() {
		defer close(f.events)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute) // longer than the test, with two starts of Java
		defer cancel()
		f.err = newLog(servers, DefaultPath, external.Config{Timeout: 3 * time.Second}).Run(ctx, f.outbox, f)
	}()
	t.Cleanup(func() { f.end() })
	return f
}

func (f *follower) Restore(b []byte) error { return f.Apply(b) }
func (f *follower) Apply(b []byte) error   { f.events <- slices.Clone(b); return nil }
func (f *follower) Checkpoint() []byte     { return f.checkpoint }

// roundTrip appends a record and reads up to it.
func (f *follower) roundTrip() {
	f.t.Helper()
	record := []byte(rand.Text())
	f.outbox <- record
	for got := range f.events {
		if bytes.Equal(got, record) {
			return
		}
	}
	f.t.Fatal(f.err)
}

func (f *follower) end() error {
	for range f.events {
	}
	return f.err
}

func TestCompactionAndLossOfTheLog(t *testing.T) {
	t.Parallel()
	port := harness.FreePort(t)
	kill := harness.ZooKeeper(t, port)
	frozen, err := net.Listen("tcp", "127.0.0.1:0") // the writer meets it after the kill at the latest
	if err != nil {
		t.Fatal(err)
	}
	defer frozen.Close()
	large := make([]byte, 2*pieceSize+1)
	rand.Read(large)
	writer, late := startFollower(t, large, port.String(), frozen.Addr().String()), startFollower(t, large, port.String())
	late.roundTrip()
	writer.roundTrip()
	<-late.events
	for range 3 * trimBatch {
		writer.roundTrip()
	}
	time.Sleep(3100 * time.Millisecond) // the state is the age of the records
	for range 8 {                       // each is a chance to compact
		writer.roundTrip()
	}

	joiner := startFollower(t, large, port.String())
	if got := <-joiner.events; !bytes.Equal(got, large) {
		t.Errorf("a joiner gets a checkpoint of %d bytes, not the one of %d", len(got), len(large))
	}
	joiner.roundTrip()
	if err := late.end(); !errors.Is(err, external.ErrGap) {
		t.Errorf("a process that has missed deleted records ends with %v", err)
	}

	kill()
	harness.ZooKeeper(t, port)
	startFollower(t, nil, port.String()).roundTrip()
	if err := writer.end(); !errors.Is(err, external.ErrGap) {
		t.Errorf("a process whose log was replaced ends with %v", err)
	}
}
