package nvmet_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"sheepdog/sheep/base/block"
	"sheepdog/sheep/base/nvme"
	"sheepdog/sheep/front/nvmet"
	"sheepdog/sheep/sheeptest/memnet"
	"sheepdog/tests/lib/nvmeclient"
)

const (
	size = 4 << 20
	host = "nqn.2026-01.example:host"
	vol  = nvme.DefaultPrefix + ":vol"
)

var target = netip.MustParseAddrPort("10.0.0.1:4420")

// A volume is the Gate and the Subsystems of a test, with the namespaces "vol" and "snapshot" in memory. It
// records the calls as events.
type volume struct {
	mu      sync.Mutex
	data    []byte
	names   []string
	events  []string
	gates   map[string]chan error // by the start of an event; a call returns what it receives
	claims  int
	limited bool
	secrets nvme.Secrets
	lapsed  error // of Check
}

func (v *volume) call(ctx context.Context, format string, args ...any) error {
	event := fmt.Sprintf(format, args...)
	v.mu.Lock()
	v.events = append(v.events, event)
	gate := v.gates[strings.Fields(event)[0]]
	v.mu.Unlock()
	if gate == nil {
		return nil
	}
	select {
	case err := <-gate:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// with runs fn under the volume's lock.
func (v *volume) with(fn func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	fn()
}

// gate makes the calls of that name wait for their results. Closing it lets all succeed.
func (v *volume) gate(name string) chan error {
	gate := make(chan error, 1)
	v.with(func() { v.gates[name] = gate })
	return gate
}

func (v *volume) Admit(_ context.Context, nqn string, _ net.Conn) (nvmet.Subsystems, error) {
	if !strings.HasPrefix(nqn, host) {
		return nil, syscall.EPERM
	}
	return v, nil
}

func (v *volume) Secrets() nvme.Secrets { return v.secrets }

func (v *volume) Check() (err error) {
	v.with(func() { err = v.lapsed })
	return err
}

func (v *volume) Directory(context.Context) (d nvmet.Directory, err error) {
	v.with(func() { d.Names = slices.Clone(v.names) })
	d.Ports = []netip.AddrPort{target, netip.MustParseAddrPort("127.0.0.1:1"), netip.MustParseAddrPort("[fd00::2]:4421")}
	return d, nil
}

func (v *volume) Open(ctx context.Context, name string, client block.Client) (nvmet.Namespace, error) {
	if name != "vol" && name != "snapshot" {
		return nil, syscall.ENOENT
	}
	return &device{volume: v, client: client, readOnly: name == "snapshot"}, v.call(ctx, "Open")
}

// A device is a Namespace or, with a claim, a Writer.
type device struct {
	*volume
	client   block.Client
	readOnly bool
	claim    int
}

func (d *device) Info() nvmet.Info {
	return nvmet.Info{ID: 1, UUID: [16]byte{7}, Size: size, ReadOnly: d.readOnly}
}

func (d *device) Claim(ctx context.Context) (nvmet.Writer, error) {
	if err := d.call(ctx, "Claim"); err != nil {
		return nil, err
	}
	w := *d
	d.with(func() { d.claims++; w.claim = d.claims })
	return &w, nil
}

func (d *device) Fenced() (fenced bool) {
	d.with(func() { fenced = d.claim != d.claims })
	return fenced
}

func (d *device) Size(context.Context) (n uint64, err error) {
	if d.with(func() { n = uint64(len(d.data)) }); n == 0 {
		err = syscall.ENOENT
	}
	return n, err
}

func (d *device) Read(ctx context.Context, p []byte, off uint64) error {
	d.with(func() { copy(p, d.data[off:]) })
	return d.call(ctx, "Read %d", off)
}

func (d *device) Write(ctx context.Context, p []byte, off uint64, durable bool) error {
	if d.Fenced() {
		return syscall.ESHUTDOWN
	}
	d.with(func() { copy(d.data[off:], p) })
	return d.call(ctx, "Write %d %v", off, durable)
}

func (d *device) Zero(ctx context.Context, off, n uint64, opt block.ZeroOptions) error {
	return d.call(ctx, "Zero %d %d %v %v", off, n, opt.Durable, opt.Reclaim)
}

func (d *device) Extents(context.Context, uint64, uint64, func(uint64, block.Extent) bool) error {
	return errors.ErrUnsupported
}

func (d *device) Limited() (limited bool) {
	d.with(func() { limited = d.limited })
	return limited
}

func (d *device) Throttle(ctx context.Context, n uint32) error { return d.call(ctx, "Throttle %d", n) }
func (d *device) Flush(ctx context.Context) error              { return d.call(ctx, "Flush") }
func (d *device) Acked(err error)                              { d.call(context.Background(), "Acked %v", err) }

func (d *device) Close() error {
	return d.call(context.Background(), "Close %d %v", d.claim, d.client.Left())
}

// A world is a target and a host on a network in memory.
type world struct {
	*volume
	t       *testing.T
	network memnet.Network
	options nvmeclient.Options
	stop    func() error // ends the server, and returns what Serve has
}

func newWorld(t *testing.T, cfg nvmet.Config) *world {
	w := &world{t: t, volume: &volume{data: make([]byte, size), names: []string{"vol"}, gates: make(map[string]chan error)}}
	w.network.NoLatency()
	w.options = nvmeclient.Options{Dial: w.dialFrom("10.0.0.9:1"), Host: host, Subsystem: vol}
	ctx, cancel := context.WithCancel(context.Background())
	l, served := w.network.Host(target).Listen(target.Port()), make(chan error)
	go func() { served <- nvmet.NewServer(w.volume, cfg).Serve(ctx, l) }()
	w.stop = sync.OnceValue(func() error { cancel(); return <-served })
	t.Cleanup(func() { w.stop() })
	return w
}

func simulate(t *testing.T, test func(*testing.T, *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newWorld(t, nvmet.Config{})) })
}

func (w *world) dialFrom(addr string) func() (net.Conn, error) {
	from := w.network.Host(netip.MustParseAddrPort(addr))
	return func() (net.Conn, error) { return from.Dial(context.Background(), target) }
}

func (w *world) connect() *nvmeclient.Controller {
	w.t.Helper()
	c, err := nvmeclient.Connect(w.options)
	is(w.t, "connect", err, nil)
	w.t.Cleanup(c.Close)
	synctest.Wait()
	w.with(func() { w.events = slices.DeleteFunc(w.events, func(e string) bool { return e == "Open" }) })
	return c
}

// saw checks the events since its last call, once everything waits.
func (w *world) saw(want ...string) {
	w.t.Helper()
	synctest.Wait()
	var got []string
	w.with(func() { got, w.events = w.events, nil })
	if !slices.Equal(got, want) {
		w.t.Fatalf("got the calls %q, want %q", got, want)
	}
}

func is(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// final returns the error for a status that forbids a repetition.
func final(s nvmeclient.Status) error { return s | nvmeclient.DoNotRetry }

// start runs fn beside the test.
func start(fn func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- fn() }()
	synctest.Wait()
	return done
}

func ended(q *nvmeclient.Queue) bool {
	synctest.Wait()
	select {
	case <-q.Done():
		return true
	default:
		return false
	}
}

// notices returns the events that the host has got since the last call.
func notices(c *nvmeclient.Controller) (all []uint32) {
	for synctest.Wait(); len(c.Events) > 0; {
		all = append(all, <-c.Events)
	}
	return all
}
