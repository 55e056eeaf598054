package remote

import (
	"context"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// A Version selects one VDI of a name: the snapshot with the id or the tag. The zero
// value selects the working VDI.
type Version struct {
	ID  uint32
	Tag string
}

// Working reports whether v is the working VDI.
func (v Version) Working() bool { return v == Version{} }

// Lookup returns the number of the VDI that name and v stand for. The error matches
// sheep.ErrNoVDI or sheep.ErrNoTag if there is none.
func (c *Cluster) Lookup(ctx context.Context, name string, v Version) (sheep.VDIID, error) {
	resp, _, err := c.Do(ctx, Request{
		Op:   proto.OpGetVDIInfo,
		Body: proto.VDIBody{SnapID: v.ID}.Body(),
		Data: proto.AppendLookup(nil, name, v.Tag),
	})
	if err != nil {
		return 0, err
	}
	return proto.DecodeVDIReply(resp.Body).VDI, nil
}

// BodyLike returns the parameters of a new VDI with the size and the layout of h. It is a
// clone of base, or empty if base is 0.
func BodyLike(h *proto.InodeHeader, base sheep.VDIID) proto.VDIBody {
	return proto.VDIBody{Size: h.Size, Base: base, Copies: h.Copies, CopyPolicy: h.CopyPolicy, StorePolicy: h.StorePolicy, BlockShift: h.BlockShift}
}

// NewVDI creates a VDI and returns its number. With b.Base it is a clone. With
// b.SnapID it replaces the working VDI of the name, which becomes a snapshot.
// Otherwise the result for a name in use is ResultVDIExists.
//
// It refuses to share a hyper volume through C's daemons, which would damage its tree. The
// result is then ResultNotSupported.
func (c *Cluster) NewVDI(ctx context.Context, name string, b proto.VDIBody) (sheep.VDIID, error) {
	if b.StorePolicy == proto.StoreHyper && b.Base != 0 {
		switch ours, err := c.Ours(ctx); {
		case err != nil:
			return 0, err
		case !ours:
			return 0, &ResultError{Op: proto.OpNewVDI, Result: proto.ResultNotSupported}
		}
	}
	resp, _, err := c.Do(ctx, Request{Op: proto.OpNewVDI, Body: b.Body(), Data: proto.AppendName(nil, name)})
	if err != nil {
		return 0, err
	}
	return proto.DecodeVDIReply(resp.Body).VDI, nil
}

// AddVDI registers the number and the policy of a VDI whose inode the caller will create.
// The caller must know that the number is free.
func (c *Cluster) AddVDI(ctx context.Context, h *proto.InodeHeader) error {
	b := proto.VDIStateBody{New: h.VDI, SetBitmap: true, Copies: h.Copies, CopyPolicy: h.CopyPolicy, BlockShift: h.BlockShift}
	_, _, err := c.Do(ctx, Request{Op: proto.OpNotifyVDIAdd, Body: b.Body()})
	return err
}

// DeleteVDI deletes the VDI that name and v stand for. With C's daemons the caller
// must empty the map first.
func (c *Cluster) DeleteVDI(ctx context.Context, name string, v Version) error {
	_, _, err := c.Do(ctx, Request{
		Op:   proto.OpDelVDI,
		Body: proto.VDIBody{SnapID: v.ID}.Body(),
		Data: proto.AppendLookup(nil, name, v.Tag),
	})
	return err
}

// Release releases the lock of vdi. Of a shared lock it releases only the share of the
// daemon at addr.
func (c *Cluster) Release(ctx context.Context, vdi sheep.VDIID, t proto.LockType, addr string) error {
	_, _, err := c.Do(ctx, Request{Op: proto.OpReleaseVDI, To: addr, Body: proto.VDIBody{Base: vdi, Type: t}.Body()})
	return err
}

// Lock locks a VDI until UnlockAll or the end of the connection, so a killed command
// leaves no lock. It does not wait: the result for a locked VDI is ResultVDILocked.
func (c *Cluster) Lock(ctx context.Context, name string, v Version) error {
	_, _, err := c.Do(ctx, Request{
		Op:   proto.OpLockVDI,
		Body: proto.VDIBody{SnapID: v.ID, Type: proto.LockCommand}.Body(),
		Data: proto.AppendLookup(nil, name, v.Tag),
	})
	return err
}

// UnlockAll releases all locks that Lock has taken.
func (c *Cluster) UnlockAll(ctx context.Context) error {
	return c.Release(ctx, 0, proto.LockCommand, "")
}

// Header returns the header of the inode of vdi.
func (c *Cluster) Header(ctx context.Context, vdi sheep.VDIID) (*proto.InodeHeader, error) {
	b := make([]byte, proto.InodeHeaderSize)
	if err := c.Read(ctx, sheep.InodeObject(vdi), b, 0); err != nil {
		return nil, err
	}
	h, err := proto.DecodeInodeHeader(b)
	if err != nil {
		return nil, fmt.Errorf("inode of VDI %v: %w", vdi, err)
	}
	return &h, nil
}

// Slots returns the number of map entries of a VDI with the header h. It returns
// sheep.ErrInvalid for an impossible header, so for a plain VDI the caller may allocate
// that many. A hyper volume may have billions.
func Slots(h *proto.InodeHeader) (int, error) {
	if h.BlockShift < sheep.MinBlockShift || h.BlockShift > sheep.MaxBlockShift {
		return 0, fmt.Errorf("inode of VDI %v: %w: block size shift %d", h.VDI, sheep.ErrInvalid, h.BlockShift)
	}
	n := h.Size >> h.BlockShift
	if n<<h.BlockShift < h.Size {
		n++
	}
	if h.Size > inode.MaxSize(h.BlockShift, h.Hyper()) {
		return 0, fmt.Errorf("inode of VDI %v: %w: size %d", h.VDI, sheep.ErrInvalid, h.Size)
	}
	return int(n), nil
}

// Map returns the map of a plain VDI: for each index the VDI that owns the data
// object, or 0.
func (c *Cluster) Map(ctx context.Context, h *proto.InodeHeader) ([]sheep.VDIID, error) {
	n, err := Slots(h)
	if err != nil {
		return nil, err
	}
	if n == 0 {
		return nil, nil
	}
	b := make([]byte, n*proto.MapEntrySize)
	if err := c.Read(ctx, sheep.InodeObject(h.VDI), b, proto.MapOffset); err != nil {
		return nil, err
	}
	m := make([]sheep.VDIID, n)
	for i := range m {
		m[i] = sheep.VDIID(binary.LittleEndian.Uint32(b[i*proto.MapEntrySize:]))
	}
	return m, nil
}

// WriteMap writes entries into the map of vdi from index first on. The objects
// that the old entries named lose a reference.
func (c *Cluster) WriteMap(ctx context.Context, vdi sheep.VDIID, first uint32, entries []sheep.VDIID, flags proto.Flags) error {
	b := make([]byte, 0, len(entries)*proto.MapEntrySize)
	for _, e := range entries {
		b = binary.LittleEndian.AppendUint32(b, uint32(e))
	}
	return c.Write(ctx, sheep.InodeObject(vdi), b, proto.MapOffset+first*proto.MapEntrySize, flags)
}

// Used returns a bitmap of the VDI numbers in use, including those of deleted VDIs.
// Number n is bit n%8 of byte n/8.
func (c *Cluster) Used(ctx context.Context) ([]byte, error) { return c.bitmap(ctx, proto.OpReadVDIs) }

func (c *Cluster) bitmap(ctx context.Context, op proto.Opcode) ([]byte, error) {
	b := make([]byte, sheep.MaxVDIs/8)
	_, data, err := c.Do(ctx, Request{Op: op, Into: b})
	if err != nil {
		return nil, err
	}
	clear(b[len(data):])
	return b, nil
}

// States returns the policy and the lock of each VDI by ascending number. It includes
// deleted VDIs.
func (c *Cluster) States(ctx context.Context) ([]proto.VDIState, error) {
	for capacity := 512; ; capacity *= 2 {
		_, data, err := c.Do(ctx, Request{Op: proto.OpGetVDICopies, Into: make([]byte, capacity*proto.VDIStateSize)})
		if Result(err) == proto.ResultBufferSmall && capacity < sheep.MaxVDIs {
			continue
		}
		if err != nil {
			return nil, err
		}
		states, err := proto.DecodeVDIStates(data)
		if err != nil {
			return nil, fmt.Errorf("VDI states: %w", err)
		}
		slices.SortFunc(states, func(a, b proto.VDIState) int { return int(a.VDI) - int(b.VDI) })
		return states, nil
	}
}

// Ordered applies f to each value of in, up to width of them at once, and yields the
// results in the order of in.
//
// Only f runs on other goroutines. If the loop ends early, Ordered waits for the
// running calls and drops their results.
func Ordered[In, Out any](in iter.Seq[In], width int, f func(In) Out) iter.Seq[Out] {
	return func(yield func(Out) bool) {
		running := make([]chan Out, 0, width)
		stopped := false
		in(func(v In) bool {
			if len(running) == width {
				if stopped = !yield(<-running[0]); stopped {
					running = running[1:]
					return false
				}
				running = append(running[:0], running[1:]...)
			}
			result := make(chan Out, 1)
			running = append(running, result)
			go func() { result <- f(v) }()
			return true
		})
		for _, result := range running {
			if out := <-result; !stopped {
				stopped = !yield(out)
			}
		}
	}
}
