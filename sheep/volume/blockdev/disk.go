package blockdev

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/volume/inode"
)

// A Host receives the requests of a Disk. It is the request path of this node, or a
// rpc.Objects.
type Host interface {
	sheep.Objects
	sheep.Flusher

	// Lookup finds a VDI as plans.Operations.Lookup does.
	Lookup(ctx context.Context, name, tag string, snapID uint32) (sheep.VDI, error)
}

// A MapWatcher is a Host that lets a Disk cache the map. With any other host, a Disk
// reads a slot from the inode for every request.
type MapWatcher interface {
	// MapVersion returns a number that changes whenever WatchMap may have missed a write
	// to the map of v. ok is false while it could miss one now. A gateway returns the
	// generation of its ownership, and false unless it is the owner and has its lease.
	MapVersion(v sheep.VDIID) (version uint64, ok bool)

	// WatchMap reports writes to the map as vdi.Guard.WatchMap does.
	WatchMap(v sheep.VDIID, fn func(first uint32, owners []sheep.VDIID)) (stop func())
}

// A LocalHost is the vdi.Guard of this process. It enters new objects into the map, and
// its WatchMap covers hyper volumes. With other hosts, which may lead to a sheep of C,
// the Disk does both itself.
type LocalHost interface {
	Host
	MapWatcher
	// For returns the host whose requests are made on behalf of by.
	For(by *sheep.Caller) Host
	// Reclaim is that of vdi.Guard.
	Reclaim(ctx context.Context, ref sheep.Ref, off uint32) error
	// AwaitCreations is that of vdi.Guard.
	AwaitCreations(ctx context.Context, via inode.Reader, v sheep.VDIID, first uint32, n int) error
}

// Config holds the options of a Disk. The zero value works.
type Config struct {
	// Parallel is how many objects one request works on at a time. 0 means 16.
	Parallel int

	// MapPages bounds the cached pages of the map. A page takes 16 KiB and covers 4096
	// objects. 0 means 64.
	MapPages int
	// Caller is the client that opens the disk, or nil: see Disk.For.
	Caller *sheep.Caller
}

const (
	defaultParallel = 16
	defaultMapPages = 64
)

// maxAttempts bounds how often a request starts again because another client has changed
// the map or the head.
const maxAttempts = 16

// ErrClosed is the error of a closed Disk or Shared.
var ErrClosed = fmt.Errorf("the volume is closed: %w", fs.ErrClosed)

// An Error describes a failed request of a Disk.
type Error struct {
	Op     string // in words: "read", "write", …
	Name   string // of the VDI
	VDI    sheep.VDIID
	Object sheep.ObjectID // 0 if it is not about one
	Err    error
}

func (e *Error) Error() string {
	if e.Object == 0 {
		return fmt.Sprintf("%s VDI %q (%v): %v", e.Op, e.Name, e.VDI, e.Err)
	}
	return fmt.Sprintf("%s object %v of VDI %q (%v): %v", e.Op, e.Object, e.Name, e.VDI, e.Err)
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// A Disk is a VDI as a block device. It is safe for concurrent use. Offsets and lengths
// are in bytes; a range beyond the end fails with sheep.ErrInvalid.
//
// A Disk of a head follows its name: after a snapshot it goes on with the new head, and
// its users notice nothing. If the head is deleted, renamed or rolled back, requests
// fail with sheep.ErrNoVDI. A Disk of a snapshot refuses changes with sheep.ErrReadOnly.
//
// Concurrent requests that overlap have no order. A failed request may be done in part,
// and may be repeated. The first write takes the ownership of the VDI; opening does not.
//
// Several Disks of one VDI may create the same object at once, because the owner merges
// the writes. Users in one process should still share one Disk: see Shared.
type Disk struct {
	host   Host // base, on behalf of caller
	caller *sheep.Caller
	*state
}

// A state is what all views of a Disk share.
type state struct {
	base     Host
	cfg      Config
	readOnly bool

	head   atomic.Pointer[head] // replaced by follow; nil when closed
	last   atomic.Pointer[head] // the final head, after Close
	size   atomic.Uint64        // bytes; only grows
	dirty  atomic.Bool          // something may not be durable
	locks  objectLocks
	ops    sync.Pool     // of *diskOp
	moving chan struct{} // semaphore of follow

	mu     sync.Mutex
	former []sheep.VDIID // earlier heads that await a flush; guarded by mu
}

// Open opens the head of the name or, with tag or snapID, a snapshot. It fails with
// sheep.ErrNoVDI or sheep.ErrNoTag if there is none. The caller closes the Disk.
func Open(ctx context.Context, host Host, name, tag string, snapID uint32, cfg Config) (*Disk, error) {
	if cfg.Parallel <= 0 {
		cfg.Parallel = defaultParallel
	}
	if cfg.MapPages <= 0 {
		cfg.MapPages = defaultMapPages
	}
	v, err := host.Lookup(ctx, name, tag, snapID)
	if err != nil {
		return nil, fmt.Errorf("open VDI %q: %w", name, err)
	}
	s := &state{
		base: host, cfg: cfg, moving: make(chan struct{}, 1),
		readOnly: tag != "" || snapID != 0, // a head may have become a snapshot during the lookup
	}
	d := s.view(cfg.Caller)
	h, size, err := d.openHead(ctx, v)
	if err != nil {
		return nil, fmt.Errorf("open VDI %q: %w", name, err)
	}
	d.size.Store(size)
	d.head.Store(h)
	return d, nil
}

// For returns a view of the same disk whose requests are made on behalf of by. A
// LocalHost checks the claim and the deadline of that client. Long requests end early
// when by.Present ends. Closing one view closes all.
func (d *Disk) For(by *sheep.Caller) *Disk { return d.view(by) }

// Caller returns the client on whose behalf the view makes its requests, or nil.
func (d *Disk) Caller() *sheep.Caller { return d.caller }

func (s *state) view(by *sheep.Caller) *Disk {
	d := &Disk{host: s.base, caller: by, state: s}
	if local, ok := s.base.(LocalHost); ok && by != nil {
		d.host = local.For(by)
	}
	return d
}

// VDI returns the current head or the snapshot. After Close it returns the last one.
func (d *Disk) VDI() sheep.VDI {
	for {
		if h := d.head.Load(); h != nil {
			return h.vdi
		}
		if h := d.last.Load(); h != nil {
			return h.vdi
		}
	}
}

// ReadOnly reports whether the Disk is of a snapshot.
func (d *Disk) ReadOnly() bool { return d.readOnly }

// Size returns the size in bytes, as of the last Refresh or Resize.
func (d *Disk) Size() uint64 { return d.size.Load() }

// ReadAt fills p from byte off. Holes read as zeroes.
func (d *Disk) ReadAt(ctx context.Context, p []byte, off uint64) error {
	h, err := d.begin("read", off, uint64(len(p)))
	if err != nil {
		return err
	}
	if one, ok := h.single(off, uint64(len(p))); ok {
		return d.readPiece(ctx, one, p)
	}
	return wait.Each(h.pieces(off, uint64(len(p))), d.cfg.Parallel, func(s piece) error {
		return d.readPiece(ctx, s, p[s.at:][:s.len])
	})
}

// WriteAt writes p at byte off. With durable set, the data is on stable storage when
// WriteAt returns; otherwise after the next Flush.
func (d *Disk) WriteAt(ctx context.Context, p []byte, off uint64, durable bool) error {
	h, err := d.beginWrite("write", off, uint64(len(p)))
	if err != nil {
		return err
	}
	defer d.wrote(durable)
	if one, ok := h.single(off, uint64(len(p))); ok {
		return d.writePiece(ctx, one, sheep.Write{Data: p, Durable: durable})
	}
	return wait.Each(h.pieces(off, uint64(len(p))), d.cfg.Parallel, func(s piece) error {
		return d.writePiece(ctx, s, sheep.Write{Data: p[s.at:][:s.len], Durable: durable})
	})
}

// wrote marks the disk dirty. It runs at the end of a write, because a flush that began
// earlier does not cover the write.
func (d *Disk) wrote(durable bool) {
	if !durable && !d.dirty.Load() {
		d.dirty.Store(true)
	}
}

// Flush makes all answered writes durable. It repeats a write-loss error until the
// caller passes that error to sheep.Acked.
func (d *Disk) Flush(ctx context.Context) error {
	h := d.head.Load()
	switch {
	case h == nil:
		return ErrClosed
	case d.readOnly:
		return nil
	}
	d.dirty.Store(false)
	err := d.flushFormer(ctx)
	if err == nil {
		err = d.host.Flush(ctx, h.vdi.ID)
	}
	if err != nil {
		d.dirty.Store(true)
		return h.fail("flush", 0, err)
	}
	return nil
}

// flushFormer flushes the former heads. The snapshot has made their writes durable
// already, but only a flush returns a pending write-loss error.
func (d *Disk) flushFormer(ctx context.Context) error {
	d.mu.Lock()
	former := d.former
	d.former = nil
	d.mu.Unlock()
	for i, v := range former {
		if err := d.host.Flush(ctx, v); err != nil && !errors.Is(err, sheep.ErrNoVDI) {
			d.mu.Lock()
			defer d.mu.Unlock()
			d.former = append(d.former, former[i:]...)
			return err
		}
	}
	return nil
}

// Close flushes deferred writes and closes the Disk. No request may be in flight; later
// ones fail with ErrClosed. Close does not acknowledge a write loss, so the next client
// hears of it too.
func (d *Disk) Close(ctx context.Context) error {
	var err error
	if d.head.Load() != nil && d.dirty.Load() {
		err = d.Flush(ctx)
	}
	if h := d.head.Load(); h != nil {
		d.last.Store(h)
		d.head.Store(nil)
		h.stop()
	}
	return err
}

// begin checks a request.
func (d *Disk) begin(op string, off, n uint64) (*head, error) {
	h := d.head.Load()
	if h == nil {
		return nil, ErrClosed
	}
	if size := d.size.Load(); off > size || n > size-off {
		return nil, h.fail(op, 0, fmt.Errorf("%w: %d bytes at %d of %d", sheep.ErrInvalid, n, off, size))
	}
	return h, nil
}

func (d *Disk) beginWrite(op string, off, n uint64) (*head, error) {
	h, err := d.begin(op, off, n)
	if err == nil && d.readOnly {
		err = h.fail(op, 0, sheep.ErrReadOnly)
	}
	return h, err
}
