package vhostuser_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"sheepdog/sheep/base/block"
	"sheepdog/sheep/front/vhostuser"
	vc "sheepdog/tests/lib/vhostclient"
)

const diskSize = 8 << 20

// A memoryDisk is an Export and its Device. It reports calls and log lines as events.
type memoryDisk struct {
	size    atomic.Uint64
	locked  atomic.Bool
	limited atomic.Bool

	mu     sync.Mutex
	data   []byte
	events []string
	gates  map[string]chan error // a call with this event waits for its result, once
}

func (d *memoryDisk) call(ctx context.Context, format string, args ...any) error {
	event := fmt.Sprintf(format, args...)
	d.mu.Lock()
	d.events = append(d.events, event)
	gate := d.gates[event]
	delete(d.gates, event)
	d.mu.Unlock()
	if gate == nil {
		return nil
	}
	select {
	case err := <-gate:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (d *memoryDisk) hold(event string) chan<- error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.gates[event] = make(chan error, 1)
	return d.gates[event]
}

// count returns how many events contain text.
func (d *memoryDisk) count(text string) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(slices.DeleteFunc(slices.Clone(d.events), func(e string) bool { return !strings.Contains(e, text) }))
}

func (d *memoryDisk) Name() string                         { return "a name of more than twenty bytes" }
func (d *memoryDisk) Size(context.Context) (uint64, error) { return d.size.Load(), nil }
func (d *memoryDisk) Flush(ctx context.Context) error      { return d.call(ctx, "Flush") }
func (d *memoryDisk) Acked(err error)                      { d.call(context.Background(), "Acked %v", err) }
func (d *memoryDisk) Close() error                         { return d.call(context.Background(), "Close") }

func (d *memoryDisk) Open(ctx context.Context, _ block.Client) (block.Device, error) {
	if d.locked.Load() {
		return nil, errors.New("in use")
	}
	return openDisk{d}, d.call(ctx, "Open")
}

// An openDisk is a memoryDisk as a Device.
type openDisk struct{ *memoryDisk }

func (d openDisk) Size(ctx context.Context) (uint64, error) {
	return d.size.Load(), d.call(ctx, "Refresh")
}

func (d openDisk) Extents(context.Context, uint64, uint64, func(uint64, block.Extent) bool) error {
	return errors.ErrUnsupported
}

func (d *memoryDisk) Limited() bool { return d.limited.Load() }

func (d *memoryDisk) Throttle(ctx context.Context, n uint32) error {
	return d.call(ctx, "Throttle %d", n)
}

func (d *memoryDisk) Read(ctx context.Context, p []byte, off uint64) error {
	d.copy(p, d.data[off:][:len(p)])
	return d.call(ctx, "Read %d", off)
}

func (d *memoryDisk) Write(ctx context.Context, p []byte, off uint64, durable bool) error {
	d.copy(d.data[off:][:len(p)], p)
	return d.call(ctx, "Write %d %v", off, durable)
}

func (d *memoryDisk) Zero(ctx context.Context, off, n uint64, opt block.ZeroOptions) error {
	return d.call(ctx, "Zero %d %d %+v", off, n, opt)
}

func (d *memoryDisk) copy(to, from []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	copy(to, from)
}

type eventLog struct{ disk *memoryDisk }

func (l eventLog) Write(p []byte) (int, error) {
	return len(p), l.disk.call(context.Background(), "%s", p)
}

// A world is a server with one disk, and a connected front end.
type world struct {
	*vc.Frontend
	t    *testing.T
	disk *memoryDisk
	path string
	stop func() // ends the server, and waits for it
}

func connected(t *testing.T) *world {
	w := &world{t: t, disk: &memoryDisk{data: make([]byte, diskSize), gates: map[string]chan error{}}}
	w.disk.size.Store(diskSize)
	t.Cleanup(w.checkLeaks(sharedFiles()))
	var err error
	w.Frontend, err = vc.New()
	w.try(err)
	t.Cleanup(w.Close)
	w.serve()
	return w
}

func started(t *testing.T) *world {
	w := connected(t)
	w.try(w.Start())
	w.await("Open")
	return w
}

// serve starts a server, and connects the front end to it.
func (w *world) serve() {
	l, err := net.ListenUnix("unix", &net.UnixAddr{}) // the kernel chooses a name
	w.try(err)
	server := vhostuser.NewServer(vhostuser.Config{
		MaxFiles: 16, DrainTimeout: 500 * time.Millisecond, PollInterval: 5 * time.Millisecond,
		Log: slog.New(slog.NewTextHandler(eventLog{w.disk}, nil)),
	})
	ctx, cancel := context.WithCancel(context.Background())
	var serving sync.WaitGroup
	serving.Go(func() { server.Serve(ctx, l, w.disk) })
	w.path, w.stop = l.Addr().String(), func() {
		cancel()
		serving.Wait()
	}
	w.t.Cleanup(w.stop)
	w.try(w.Connect(w.path))
}

// sharedFiles counts the eventfds and memory files of this process, open or mapped.
func sharedFiles() int {
	text, _ := os.ReadFile("/proc/self/maps")
	fds, _ := os.ReadDir("/proc/self/fd")
	for _, fd := range fds {
		target, _ := os.Readlink("/proc/self/fd/" + fd.Name())
		text = append(text, target...)
	}
	return strings.Count(string(text), "memfd:") + strings.Count(string(text), "eventfd")
}

func (w *world) checkLeaks(before int) func() {
	return func() {
		if leaked := sharedFiles() - before; leaked != 0 {
			w.t.Errorf("%d descriptors or mappings are left", leaked)
		}
		w.want("Close", w.disk.count("Open"))
	}
}

func (w *world) try(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// await waits for an event that contains text.
func (w *world) await(text string) {
	w.t.Helper()
	for deadline := time.Now().Add(30 * time.Second); w.disk.count(text) == 0; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			w.stop()
			w.t.Fatalf("no %q among the events %q", text, w.disk.events)
		}
	}
}

func (w *world) want(text string, times int) {
	w.t.Helper()
	if got := w.disk.count(text); got != times {
		w.t.Errorf("got %q %d times, want %d", text, got, times)
	}
}

func (w *world) send(s vc.Slot, kind, sector, n uint64) {
	w.Prepare(s, kind, sector, n)
	w.Submit(s)
}

// completes checks the next completion.
func (w *world) completes(want vc.Slot, status byte) {
	w.t.Helper()
	s, err := w.Await()
	w.try(err)
	if got := w.Memory[s.Status()]; s != want || got != status {
		w.t.Fatalf("got request %d with status %d, want %d with %d", s, got, want, status)
	}
}

// The results of a request.
const ok, ioError, unsupported = 0, 1, 2

func (w *world) do(kind, sector, n uint64, status byte) {
	w.t.Helper()
	w.send(0, kind, sector, n)
	w.completes(0, status)
}

// data returns the buffer of do.
func (w *world) data(n int) []byte { return w.Memory[vc.Slot(0).Data():][:n] }

// servesOthers checks that the server works for another front end.
func (w *world) servesOthers() {
	w.t.Helper()
	d, err := vc.Dial(w.path)
	w.try(err)
	defer d.Close()
	w.try(d.ReadAt(w.t.Context(), make([]byte, 512), 0))
}
