package storm_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/history"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/nbdclient"
	"sheepdog/tests/lib/rig"
)

const (
	witnessBlock  = 4096
	witnessObject = 4 << 20
	hotBlocks     = 8                // that are in use at a time
	hotFor        = 20 * time.Second // after which others are: histories of single blocks must not become too long
)

// A sharedDisk is a disk that clients at several gateways use at the same time.
type sharedDisk struct {
	name    string
	objects int  // of its size
	blocks  int  // that are used, spread over the objects
	zeroes  bool // the clients zero blocks and whole objects, too
	dial    func(ctx context.Context, n *harness.Node, client int) (blockDevice, error)
}

// A blockDevice is one client's connection to a disk. Its writes are durable when
// they are answered.
type blockDevice interface {
	ReadAt(ctx context.Context, p []byte, off int64) error
	WriteAt(ctx context.Context, p []byte, off int64) error
	Zero(ctx context.Context, off int64, n int) error
	Close() error
}

// offset returns where a block is. Neighbours are in different objects.
func (d *sharedDisk) offset(b history.Block) int64 {
	n := history.Block(d.objects)
	return int64(b%n)*witnessObject + int64(b/n)*witnessBlock
}

// object returns the blocks that are in the same object as b.
func (d *sharedDisk) object(b history.Block) []history.Block {
	var all []history.Block
	for i := b % history.Block(d.objects); i < history.Block(d.blocks); i += history.Block(d.objects) {
		all = append(all, i)
	}
	return all
}

// newNativeShared makes a disk for native clients, all of whose objects exist.
func newNativeShared(t *testing.T, h *harness.Hosts) *sharedDisk {
	t.Helper()
	d := &sharedDisk{name: "shared", objects: 2, blocks: 2048}
	size := int64(d.objects) * witnessObject
	h.Dog(0, nil, "vdi", "create", "-P", d.name, fmt.Sprint(size))
	vid, err := native.Ask(t.Context(), h.Nodes[0].Sock(), func(ctx context.Context, c *native.Conn) (uint32, error) {
		return native.LookUp(ctx, c, d.name)
	})
	if err != nil {
		t.Fatal(err)
	}
	d.dial = func(ctx context.Context, n *harness.Node, client int) (blockDevice, error) {
		c, err := native.Dial(ctx, n.Sock())
		if err != nil {
			return nil, err
		}
		if err := native.Attach(ctx, c, d.name, uint64(client+1)); err != nil {
			c.Close()
			return nil, err
		}
		return nativeBlocks{c, vid}, nil
	}
	return d
}

// newNBDShared makes a disk for NBD clients that has no objects yet.
func newNBDShared(t *testing.T, h *harness.Hosts) *sharedDisk {
	t.Helper()
	d := &sharedDisk{name: "exported", objects: 16, blocks: 64, zeroes: true}
	h.Dog(0, nil, "vdi", "create", d.name, fmt.Sprint(int64(d.objects)*witnessObject))
	d.dial = func(ctx context.Context, n *harness.Node, client int) (blockDevice, error) {
		c, err := nbdclient.Dial(ctx, "unix:"+rig.NBDSocket(n), fmt.Sprintf("%s/client=w%d", d.name, client))
		if err != nil {
			return nil, err
		}
		c.Durable = true
		return c, nil
	}
	return d
}

// nativeBlocks are the objects of a VDI as a client of the native protocol sees them.
type nativeBlocks struct {
	*native.Conn
	vid uint32
}

func (n nativeBlocks) do(ctx context.Context, r *native.Request, off int64) (*native.Response, error) {
	r.Flags |= native.FlagDirect
	r.Body = native.ObjectBody(native.DataID(n.vid, uint32(off/witnessObject)), 0, 3, uint32(off%witnessObject))
	resp, err := n.Do(ctx, r)
	if err == nil {
		err = resp.Err()
	}
	return resp, err
}

func (n nativeBlocks) ReadAt(ctx context.Context, p []byte, off int64) error {
	resp, err := n.do(ctx, &native.Request{Op: native.OpRead, Into: p}, off)
	if err == nil && len(resp.Data) != len(p) {
		err = fmt.Errorf("%d bytes instead of %d", len(resp.Data), len(p))
	}
	return err
}

func (n nativeBlocks) WriteAt(ctx context.Context, p []byte, off int64) error {
	_, err := n.do(ctx, &native.Request{Op: native.OpWrite, Flags: native.FlagWrite, Data: p}, off)
	return err
}

func (n nativeBlocks) Zero(ctx context.Context, off int64, size int) error {
	return n.WriteAt(ctx, make([]byte, size), off)
}

// witnesses are clients at different gateways that write and read the same few
// blocks of one disk, and keep a record of it.
type witnesses struct {
	t        *testing.T
	h        *harness.Hosts
	disk     *sharedDisk
	recorder *history.Recorder
	seed     uint64
	running  sync.WaitGroup

	mu      sync.Mutex
	errs    []error
	refused map[string]int // answers that are neither success nor silence
}

func newWitnesses(t *testing.T, h *harness.Hosts, d *sharedDisk, seed uint64) *witnesses {
	t.Helper()
	return &witnesses{t: t, h: h, disk: d, recorder: history.NewRecorder(), seed: seed, refused: map[string]int{}}
}

// start starts two clients, each of which does two things at a time, until stop
// is closed.
func (w *witnesses) start(ctx context.Context, stop <-chan struct{}) {
	for c := range 4 {
		w.running.Go(func() {
			x := &witness{w: w, id: c, server: 2 + c/2}
			defer x.drop()
			if err := x.run(ctx, stop); err != nil {
				w.mu.Lock()
				defer w.mu.Unlock()
				w.errs = append(w.errs, err)
			}
		})
	}
}

func (w *witnesses) finish(t *testing.T) {
	t.Helper()
	w.running.Wait()
	c := w.recorder.Counts()
	t.Logf("%s: %d writes and %d reads at two gateways, %d writes without an answer; refusals: %v",
		w.disk.name, c.Writes, c.Reads, c.Unknown, w.refused)
	if c.Writes == 0 || c.Reads == 0 {
		t.Error("that is no history")
	}
	if err := errors.Join(w.errs...); err != nil {
		t.Fatal(err)
	}
}

// check reads all blocks through all gateways, and checks that the history is
// linearizable.
func (w *witnesses) check(t *testing.T) {
	t.Helper()
	for i := range w.h.Nodes {
		x := &witness{w: w, id: 4 + i, server: i}
		for b := range history.Block(w.disk.blocks) {
			if err := x.read(t.Context(), b); err != nil {
				t.Fatalf("read block %d of %s through node %d: %v", b, w.disk.name, i, err)
			}
		}
		x.drop()
	}
	begin := time.Now()
	if err := w.recorder.Check(2*time.Minute, filepath.Join(t.ArtifactDir(), w.disk.name+".html")); err != nil {
		t.Errorf("%s: %v", w.disk.name, err)
	}
	t.Logf("%s: looked for an order of the history for %v", w.disk.name, time.Since(begin).Round(time.Millisecond))
}

// A witness makes one operation at a time. It tries none again: an operation
// without an answer has an unknown outcome, and the next is another one, at the next
// gateway.
type witness struct {
	w      *witnesses
	id     int
	server int // of the hosts
	dev    blockDevice
}

func (x *witness) run(ctx context.Context, stop <-chan struct{}) error {
	rng := rand.New(rand.NewPCG(x.w.seed, uint64(100+x.id)))
	begin := time.Now()
	pause := time.NewTicker(4 * time.Millisecond) // a modest load
	defer pause.Stop()
	for {
		select {
		case <-stop:
			return nil
		case <-pause.C:
		}
		b := history.Block(rng.IntN(hotBlocks)) + hotBlocks*history.Block(time.Since(begin)/hotFor)
		b %= history.Block(x.w.disk.blocks)
		timeout := time.Duration(20+rng.IntN(4000)) * time.Millisecond
		op, cancel := context.WithTimeout(ctx, timeout)
		err := x.step(op, rng.IntN(100), b)
		cancel()
		if errors.Is(err, errTorn) {
			return err
		}
		if err != nil {
			x.refusal(err)
			x.drop()
		}
	}
}

// step makes the operation that a number below 100 stands for.
func (x *witness) step(ctx context.Context, k int, b history.Block) error {
	switch {
	case k < 50:
		return x.read(ctx, b)
	case k < 60 && x.w.disk.zeroes:
		return x.zero(ctx, witnessBlock, b)
	case k < 62 && x.w.disk.zeroes:
		return x.zero(ctx, witnessObject, x.w.disk.object(b)...)
	}
	return x.write(ctx, b)
}

// refusal counts answers that say no. They are as good as none.
func (x *witness) refusal(err error) {
	if sheep.IsAny(err, errNoServer, nbdclient.ErrLost, native.ErrLost) {
		return
	}
	text := ""
	if r, ok := errors.AsType[native.Result](err); ok {
		text = r.Error()
	} else if errno, ok := errors.AsType[syscall.Errno](err); ok {
		text = errno.Error()
	}
	if text != "" {
		x.w.mu.Lock()
		defer x.w.mu.Unlock()
		x.w.refused[text]++
	}
}

// errNoServer says that no connection was made.
var errNoServer = errors.New("no server")

func (x *witness) write(ctx context.Context, b history.Block) error {
	if err := x.connect(ctx); err != nil {
		return err
	}
	op, v := x.w.recorder.Write(x.id, b)
	data := bytes.Repeat(binary.LittleEndian.AppendUint64(nil, uint64(v)), witnessBlock/8)
	if err := x.dev.WriteAt(ctx, data, x.w.disk.offset(b)); err != nil {
		return fmt.Errorf("write block %d: %w", b, err)
	}
	op.Written()
	return nil
}

// zero writes n zeroes from the first of the blocks on, or from the begin of the object
// that they are in, and thereby over all of them.
func (x *witness) zero(ctx context.Context, n int, blocks ...history.Block) error {
	if err := x.connect(ctx); err != nil {
		return err
	}
	ops := x.w.recorder.Zero(x.id, blocks...)
	if err := x.dev.Zero(ctx, x.w.disk.offset(blocks[0])/int64(n)*int64(n), n); err != nil {
		return fmt.Errorf("zero blocks %v: %w", blocks, err)
	}
	for _, op := range ops {
		op.Written()
	}
	return nil
}

var errTorn = errors.New("a block holds pieces of several writes")

func (x *witness) read(ctx context.Context, b history.Block) error {
	if err := x.connect(ctx); err != nil {
		return err
	}
	op := x.w.recorder.Read(x.id, b)
	p := make([]byte, witnessBlock)
	if err := x.dev.ReadAt(ctx, p, x.w.disk.offset(b)); err != nil {
		return fmt.Errorf("read block %d: %w", b, err)
	}
	v := binary.LittleEndian.Uint64(p)
	if !bytes.Equal(p, bytes.Repeat(p[:8], witnessBlock/8)) {
		return fmt.Errorf("block %d: %w: first %d", b, errTorn, v)
	}
	op.Found(history.Value(v))
	return nil
}

func (x *witness) drop() {
	if x.dev != nil {
		x.dev.Close()
		x.dev = nil
	}
	x.server++
}

func (x *witness) connect(ctx context.Context) error {
	if x.dev != nil {
		return nil
	}
	dev, err := x.w.disk.dial(ctx, x.w.h.Nodes[x.server%len(x.w.h.Nodes)], x.id)
	if err != nil {
		x.server++
		return fmt.Errorf("%w: %w", errNoServer, err)
	}
	x.dev = dev
	return nil
}
