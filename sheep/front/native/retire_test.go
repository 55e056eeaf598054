package native_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/front/native"
	"sheepdog/sheep/rpc/proto"
)

// retiring starts a server whose first request for an object hangs until the channel
// is closed that it returns.
func retiring(t *testing.T) (s *native.Server, addr string, release chan struct{}, stuck <-chan outcome) {
	t.Helper()
	w := newWorld(t)
	release = make(chan struct{})
	hung := make(chan struct{})
	w.Memory.Fail = func(string, sheep.ObjectID) error {
		w.Memory.Fail = nil
		close(hung)
		<-release
		return nil
	}
	s = native.New(w.daemon(), slog.New(slog.DiscardHandler), native.Config{})
	addr = serveOn(t, s)
	stuck = start(dialClient(t, addr), readHeader, 10)
	<-hung
	return s, addr, release, stuck
}

var readHeader = proto.Header{Op: proto.OpReadObj, Body: proto.ObjectBody{ID: 5 << 32}.Body()}

// TestARetiredServerServesSheepOnly retires a server with a request of a client under
// way, which is answered. New clients are told or, if they repeat their requests, not
// answered.
func TestARetiredServerServesSheepOnly(t *testing.T) {
	s, addr, release, stuck := retiring(t)
	other := dialClient(t, addr)
	greet(t, other)
	idle := dialClient(t, addr)
	ask(t, idle, proto.Header{Op: proto.OpGetNodeList}, nil, proto.NodeSize) // it has been accepted
	retired := make(chan error, 1)
	go func() { retired <- s.Retire(t.Context()) }()
	<-idle.Done()

	node := proto.Header{Op: proto.OpPeerIntents, Epoch: 3}
	if resp, _ := ask(t, other, node, nil, 80); resp.Result != proto.ResultSuccess {
		t.Errorf("another sheep is answered %v", resp.Result)
	}
	late := dialClient(t, addr)
	greet(t, late)
	if resp, _ := ask(t, late, node, nil, 80); resp.Result != proto.ResultSuccess {
		t.Errorf("another sheep that comes later is answered %v", resp.Result)
	}
	if resp, _ := ask(t, dialClient(t, addr), proto.Header{Op: proto.OpGetNodeList}, nil, proto.NodeSize); resp.Result != proto.ResultShutdown {
		t.Errorf("a new client that asks for the nodes is answered %v", resp.Result)
	}
	if got := <-start(dialClient(t, addr), readHeader, 10); !errors.Is(got.err, sheep.ErrNetwork) {
		t.Errorf("a new client that reads gets %+v, want no answer", got)
	}
	select {
	case err := <-retired:
		t.Fatalf("retired with a request under way: %v", err)
	default:
	}
	close(release)
	if got := <-stuck; got.err != nil {
		t.Errorf("the request that was under way: %v", got.err)
	}
	if err := <-retired; err != nil {
		t.Errorf("Retire: %v", err)
	}
}

// TestWhatARetiredServerCannotFinishIsNotAnswered has a request outlast the timeout.
func TestWhatARetiredServerCannotFinishIsNotAnswered(t *testing.T) {
	s, _, release, stuck := retiring(t)
	defer close(release)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if err := s.Retire(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Retire: %v", err)
	}
	if got := <-stuck; !errors.Is(got.err, sheep.ErrNetwork) {
		t.Errorf("the request ends with %+v, want no answer", got)
	}
}

// TestAGuestDoesNotHearThatItsSheepHasYetToJoin asks a sheep that has started and waits for
// others. QEMU and tgt repeat what is not answered, and take a refusal for an error of the disk.
func TestAGuestDoesNotHearThatItsSheepHasYetToJoin(t *testing.T) {
	write := proto.Header{Op: proto.OpWriteObj, Flags: proto.FlagWrite | proto.FlagCache, Body: proto.ObjectBody{ID: 5 << 32}.Body()}
	byTGT, byOurs, lookup := readHeader, readHeader, proto.Header{Op: proto.OpLockVDI, Version: 1, Flags: proto.FlagWrite}
	byTGT.Version, byTGT.Flags = 1, proto.FlagTGT
	byOurs.Version = proto.OpReadObj.Version()
	for _, tt := range []struct {
		name    string
		h       proto.Header
		payload int
		told    bool
	}{
		{"QEMU reads", readHeader, 0, false},
		{"QEMU writes", write, 512, false},
		{"tgt reads", byTGT, 0, false},
		{"a client that asks elsewhere reads", byOurs, 0, true},
		{"QEMU opens a disk", lookup, 2 * proto.LabelSize, true},
	} {
		for epoch, refusal := range map[sheep.Epoch]error{0: sheep.ErrWaitForFormat, 3: sheep.ErrWaitForJoin} {
			t.Run(fmt.Sprintf("%s in epoch %d", tt.name, epoch), func(t *testing.T) {
				t.Parallel()
				w := waitingWorld(t, epoch)
				conn := dialClient(t, startServer(t, w.daemon(), native.Config{}))
				resp, _, err := conn.Do(t.Context(), tt.h, make([]byte, tt.payload), make([]byte, 10))
				switch {
				case !tt.told && !errors.Is(err, sheep.ErrNetwork):
					t.Errorf("answered %v (%v), want no answer", resp.Result, err)
				case tt.told && (err != nil || !errors.Is(resp.Result.Err(), refusal)):
					t.Errorf("answered %v (%v), want %v", resp.Result, err, refusal)
				}
			})
		}
	}
}
