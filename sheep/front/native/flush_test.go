package native_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"sheepdog/sheep"
	"sheepdog/sheep/front/native"
	"sheepdog/sheep/rpc/proto"
)

func TestFlagsDecideWhichWritesMayBeDeferred(t *testing.T) {
	const data, inode = sheep.ObjectID(5 << 32), sheep.ObjectID(1<<63 | 5<<32)
	tests := []struct {
		name    string
		id      sheep.ObjectID
		flags   proto.Flags
		durable string
	}{
		{"no flags", data, 0, " durable"},
		{"CACHE", data, proto.FlagCache, ""},
		{"CACHE and DIRECT", data, proto.FlagCache | proto.FlagDirect, " durable"},
		{"CACHE and TGT", data, proto.FlagCache | proto.FlagTGT, " durable"},
		{"DIRECT", data, proto.FlagDirect, " durable"},
		{"CACHE to vmstate", 1<<62 | data, proto.FlagCache, ""},
		{"CACHE to an inode", inode, proto.FlagCache, " durable"},
		{"CACHE to an attribute", 1<<61 | data, proto.FlagCache, " durable"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld(t)
			conn := dialClient(t, w.start(t))
			h := proto.Header{Op: proto.OpWriteObj, Flags: tt.flags | proto.FlagWrite, Body: proto.ObjectBody{ID: tt.id, Off: 1}.Body()}
			ask(t, conn, h, []byte("abc"), 0)
			want(t, w, fmt.Sprintf("write %v 1+3%s", tt.id, tt.durable))
		})
	}
}

func TestDeferredWritesAreFlushedByRequestByReleaseAndWhenTheClientGoes(t *testing.T) {
	w := newWorld(t)
	addr := w.start(t)
	conn := dialClient(t, addr)
	deferred := proto.Header{Op: proto.OpCreateAndWriteObj, Flags: proto.FlagCache, Body: proto.ObjectBody{ID: 5 << 32}.Body()}
	written := "write 0000000500000000 0+1 create"
	ask(t, conn, deferred, []byte("x"), 0)
	flush := proto.Header{Op: proto.OpFlushVDI, Body: proto.ObjectBody{ID: sheep.InodeObject(5)}.Body()}
	if resp, _ := ask(t, conn, flush, nil, 0); resp.Result != proto.ResultSuccess {
		t.Errorf("flush: %v", resp.Result)
	}
	want(t, w, written, "flush 5")

	ask(t, conn, deferred, []byte("x"), 0)
	release := proto.Header{Op: proto.OpReleaseVDI, Body: proto.VDIBody{Base: 5}.Body()}
	ask(t, conn, release, []byte("name\x00"), 0)
	want(t, w, written, "flush 5")

	w.fail(sheep.ErrLostWrites)
	if resp, _ := ask(t, conn, flush, nil, 0); resp.Result != proto.ResultIO {
		t.Errorf("flush after a loss: %v, want %v", resp.Result, proto.ResultIO)
	}
	w.took()
	conn.Close()
	eventually(t, func() bool { return slices.Equal(w.took(), []string{"flush 5"}) })
}

// TestAWriteThatAFlushHasNotMetIsFlushedWhenTheClientGoes: it was answered after the flush
// had begun.
func TestAWriteThatAFlushHasNotMetIsFlushedWhenTheClientGoes(t *testing.T) {
	w := newWorld(t)
	entered, release := make(chan struct{}), make(chan struct{})
	w.Fail = func(op string, _ sheep.ObjectID) error {
		if op == "write" {
			close(entered)
			<-release
		}
		return nil
	}
	conn := dialClient(t, w.start(t))
	write := proto.Header{Version: version(uint8(proto.OpCreateAndWriteObj)), Op: proto.OpCreateAndWriteObj, Flags: proto.FlagCache, Body: proto.ObjectBody{ID: 5 << 32}.Body()}
	answered := make(chan proto.Result, 1)
	conn.Start(write, [][]byte{[]byte("x")}, nil, func(r proto.Response, _ []byte, _ error) { answered <- r.Result })
	<-entered
	ask(t, conn, proto.Header{Op: proto.OpFlushVDI, Body: proto.ObjectBody{ID: sheep.InodeObject(5)}.Body()}, nil, 0)
	close(release)
	if got := <-answered; got != proto.ResultSuccess {
		t.Errorf("write: %v", got)
	}
	w.took()
	conn.Close()
	eventually(t, func() bool { return slices.Equal(w.took(), []string{"flush 5"}) })
}

// A losing world has lost writes, and reports that until it is acknowledged.
type losing struct {
	*world
	acked atomic.Int32
}

func (l *losing) Flush(ctx context.Context, vdi sheep.VDIID) error {
	if err := l.world.Flush(ctx, vdi); err != nil || l.acked.Load() > 0 {
		return err
	}
	return &sheep.LostWritesError{VDI: vdi, Forget: func() { l.acked.Add(1) }}
}

func TestAWriteLossIsAcknowledgedOnDelivery(t *testing.T) {
	flush := proto.Header{Op: proto.OpFlushVDI, Body: proto.ObjectBody{ID: sheep.InodeObject(5)}.Body()}
	flush.Version = version(uint8(flush.Op))
	for about, test := range map[string]struct {
		client func(t *testing.T, addr string)
		acks   int32
	}{
		"it asks again": {func(t *testing.T, addr string) {
			conn := dialClient(t, addr)
			for _, want := range []proto.Result{proto.ResultIO, proto.ResultSuccess} {
				if resp, _ := ask(t, conn, flush, nil, 0); resp.Result != want {
					t.Errorf("got %v, want %v", resp.Result, want)
				}
			}
		}, 1},
		"it goes": {func(t *testing.T, addr string) {
			conn := dialClient(t, addr)
			ask(t, conn, flush, nil, 0)
			conn.Close()
		}, 1},
		"it breaks off before it has read the answer": {func(t *testing.T, addr string) {
			conn, err := net.Dial("tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			conn.Write(flush.Append(nil))
			raw, err := conn.(*net.TCPConn).SyscallConn()
			if err != nil {
				t.Fatal(err)
			}
			eventually(t, func() (arrived bool) {
				raw.Control(func(fd uintptr) {
					n, err := unix.IoctlGetInt(int(fd), unix.SIOCINQ)
					arrived = err != nil || n > 0
				})
				return arrived
			})
			conn.Close()
		}, 0},
	} {
		t.Run(about, func(t *testing.T) {
			w := &losing{world: newWorld(t)}
			d := w.daemon(func(p *native.Parts) { p.Guard = w })
			test.client(t, startServer(t, d, native.Config{}))
			var took []string
			eventually(t, func() bool { took = append(took, w.took()...); return len(took) >= 2 })
			if len(took) != 2 || w.acked.Load() != test.acks {
				t.Errorf("got %q and %d acknowledgements; want two flushes and %d", took, w.acked.Load(), test.acks)
			}
		})
	}
}

func TestAnExclusiveOpenClearsAWriteLoss(t *testing.T) {
	w := newWorld(t)
	must(t, w.self.Locks().SetLocks(t.Context(), false))
	must(t, w.self.Losses().ReportLoss(t.Context(), 5))
	conn := dialClient(t, w.start(t))
	name := make([]byte, 512)
	copy(name, "disk")
	for _, tt := range []struct {
		op   proto.Opcode
		kind proto.LockType
		want bool
	}{
		{proto.OpGetVDIInfo, proto.LockNormal, false},
		{proto.OpLockVDI, proto.LockShared, false},
		{proto.OpLockVDI, proto.LockNormal, true},
	} {
		h := proto.Header{Version: tt.op.Version(), Op: tt.op, Flags: proto.FlagWrite, Body: proto.VDIBody{Type: tt.kind}.Body()}
		if resp, _ := ask(t, conn, h, name, 0); resp.Result != proto.ResultSuccess {
			t.Fatalf("%v: %v", tt.op, resp.Result)
		}
		if acked := w.self.Losses().PossibleLoss(5).Since == 0; acked != tt.want {
			t.Errorf("%v of type %v: loss acknowledged: %t, want %t", tt.op, tt.kind, acked, tt.want)
		}
	}
}
