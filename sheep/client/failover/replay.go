package failover

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/wire"
)

// A replayBuffer holds the unflushed writes to one VDI. The Client's mu guards its
// fields.
type replayBuffer struct {
	writes   []bufferedWrite
	bytes    int64
	lock     *Lock         // through which it was written; nil if there is none
	tenure   sheep.Tenure  // of that lock at the oldest write
	excess   uint64        // seq of the last unflushed write that overflowed; 0 if none
	lost     error         // why the next flush has to fail
	flushing chan struct{} // closed when the flush in the background has ended; nil if there is none
}

// exclusive reports whether the cluster log proves that no other client has written to the
// VDI since the buffered writes. Only then may they be replayed.
func (v *replayBuffer) exclusive() bool {
	return v.lock != nil && v.tenure.Since != 0 && v.tenure == v.lock.tenure
}

// An extent is the bytes of an object from off up to end.
type extent struct {
	id       sheep.ObjectID
	off, end uint32
}

// noteInFlight records that the write c has no answer, until done is called.
func (f *Client) noteInFlight(c *change) (done func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.inFlight[c] = struct{}{}
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.inFlight, c)
	}
}

// A bufferedWrite is an answered write that may not be durable.
type bufferedWrite struct {
	seq  uint64
	id   sheep.ObjectID
	off  uint32
	data *wire.Buffer
}

// writeCost is the overhead of a buffered write in bytes.
const writeCost = 64

// A change describes how a request affects the replay buffer.
type change struct {
	op         proto.Opcode
	repeat     bool        // it may be sent again
	lock       *Lock       // required for a change; may be nil
	vdi        sheep.VDIID // 0 if there is nothing to note
	id         sheep.ObjectID
	off        uint32
	payload    []byte
	durable    bool
	upTo       uint64 // of a flush: the writes that it makes durable
	background bool   // of a flush: it runs in the background
}

// errTaken says why a disk cannot be written any more.
var errTaken = fmt.Errorf("%w: while there was no sheep another client has taken the lock", sheep.ErrIO)

// changes reports whether c changes objects.
func (c *change) changes() bool { return c.vdi != 0 && c.op != proto.OpFlushVDI }

// refused returns why c must not be done any more.
func (c *change) refused() error {
	if c.lock == nil || !c.changes() {
		return nil
	}
	return c.lock.Err()
}

// prepare describes a request before it is sent. It drops the buffered writes to objects
// that the request replaces or releases.
func (f *Client) prepare(l *Lock, h proto.Header, payload []byte) change {
	c := change{op: h.Op, repeat: h.Op.Repeatable(), lock: l}
	switch h.Op {
	case proto.OpWriteObj, proto.OpCreateAndWriteObj, proto.OpRemoveObj, proto.OpFlushVDI:
	default:
		return c
	}
	b := proto.DecodeObjectBody(h.Body)
	c.vdi, c.id, c.off, c.payload, c.durable = b.ID.VDI(), b.ID, b.Off, payload, !h.Flags.Has(proto.FlagCache)
	f.mu.Lock()
	defer f.mu.Unlock()
	c.upTo = f.seq
	v := f.replay[c.vdi]
	switch {
	case v == nil || h.Op == proto.OpFlushVDI:
	case h.Op != proto.OpWriteObj:
		f.forgetObject(c.id)
	case len(v.writes) > 0:
		f.forgetReleased(v, c)
	}
	return c
}

// answered updates the replay buffer after an answer from p. again is true if p was
// withdrawn meanwhile, so that the replay has missed c. err, if set, replaces the
// answer.
func (f *Client) answered(ctx context.Context, p *endpoint, c change, result proto.Result) (err error, again bool) {
	if result != proto.ResultSuccess || c.vdi == 0 {
		return nil, false
	}
	switch c.op {
	case proto.OpFlushVDI:
		return f.flushed(ctx, c), false
	case proto.OpWriteObj:
		if c.id.Kind() == sheep.KindData {
			buffered, full := f.buffer(p, c)
			if full != nil {
				await(ctx, full)
			}
			return nil, !buffered
		}
	}
	return nil, false
}

// await returns when done is closed or ctx ends.
func await(ctx context.Context, done <-chan struct{}) {
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// buffer buffers an answered write, unless p was withdrawn. It also buffers a durable
// write behind deferred ones, whose replay would otherwise overwrite it. If the buffer
// is full, the writer waits for full.
func (f *Client) buffer(p *endpoint, c change) (buffered bool, full <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.now.Load() != p {
		return false, nil
	}
	v := f.replay[c.vdi]
	if c.durable && (v == nil || len(v.writes) == 0) {
		return true, nil
	}
	if v == nil {
		v = new(replayBuffer)
		f.replay[c.vdi] = v
	}
	f.seq++
	v.lock = c.lock
	if len(v.writes) == 0 && c.lock != nil {
		v.tenure = c.lock.tenure
	}
	data := f.buffers.Get(len(c.payload)) // the caller reuses the payload after the answer
	copy(data.B, c.payload)
	v.writes = append(v.writes, bufferedWrite{seq: f.seq, id: c.id, off: c.off, data: data})
	v.bytes += int64(len(c.payload)) + writeCost
	if v.bytes > f.cfg.Unflushed/2 && v.flushing == nil && f.ctx.Err() == nil {
		v.flushing = make(chan struct{})
		f.wg.Go(func() { f.flushInBackground(c.vdi, v) })
	}
	if v.bytes > f.cfg.Unflushed {
		full = v.flushing
	}
	return true, full
}

// flushInBackground flushes a VDI whose buffer is half full. It saves an error for the client's
// next flush.
func (f *Client) flushInBackground(id sheep.VDIID, v *replayBuffer) {
	h := proto.Header{
		Version: proto.OpFlushVDI.Version(), Op: proto.OpFlushVDI, Flags: proto.FlagCache,
		Body: proto.ObjectBody{ID: sheep.InodeObject(id)}.Body(),
	}
	c := f.prepare(nil, h, nil)
	c.background = true
	resp, _, err := f.do(f.ctx, c, h, nil, nil)
	err = rpc.Outcome(resp, err)
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil && !errors.Is(err, sheep.ErrInvalid) { // the client's next flush reports it
		v.lost = errors.Join(v.lost, fmt.Errorf("flush VDI %v: %w", id, err))
		f.overflow(v)
	}
	close(v.flushing)
	v.flushing = nil
}

// overflow drops the oldest writes until the rest fits. The caller holds mu.
func (f *Client) overflow(v *replayBuffer) {
	drop := 0
	for ; v.bytes > f.cfg.Unflushed; drop++ {
		v.excess = v.writes[drop].seq
		f.recycle(v, v.writes[drop])
	}
	v.writes = slices.Delete(v.writes, 0, drop)
}

// flushed drops the writes that a flush has made durable, and returns a saved write-loss
// error. It waits for a background flush, which may just have received such an error.
func (f *Client) flushed(ctx context.Context, c change) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	v := f.replay[c.vdi]
	if v == nil {
		return nil
	}
	if done := v.flushing; done != nil && !c.background {
		f.mu.Unlock()
		await(ctx, done)
		f.mu.Lock()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	n := 0
	for n < len(v.writes) && v.writes[n].seq <= c.upTo {
		f.recycle(v, v.writes[n])
		n++
	}
	v.writes = slices.Delete(v.writes, 0, n)
	if v.excess <= c.upTo {
		v.excess = 0
	}
	if c.background {
		return nil
	}
	err := v.lost
	v.lost = nil
	if len(v.writes) == 0 && v.excess == 0 && f.replay[c.vdi] == v {
		delete(f.replay, c.vdi)
	}
	return err
}

// forgetReleased forgets the writes to objects that c, a write to the map, gives up. The
// caller holds mu. A replay of such a write would fail, or would bring discarded data
// back.
func (f *Client) forgetReleased(v *replayBuffer, c change) {
	switch {
	case c.id.Kind() == sheep.KindInode:
		end := uint64(c.off) + uint64(len(c.payload))
		f.forget(v, func(id sheep.ObjectID) bool {
			at := proto.MapOffset + uint64(id.Index())*proto.MapEntrySize
			return id.Kind() == sheep.KindData && at >= uint64(c.off) && at+proto.MapEntrySize <= end &&
				binary.LittleEndian.Uint32(c.payload[at-uint64(c.off):]) == 0
		})
	case c.id == sheep.BTreeObject(c.vdi, proto.BTreeInbox):
		leaf, err := proto.DecodeBTreeNode(c.payload)
		if err != nil {
			return // the sheep refuses it, too
		}
		released := make(map[uint32]bool, len(leaf.Entries))
		for _, e := range leaf.Entries {
			released[e.Index] = e.VDI == 0
		}
		f.forget(v, func(id sheep.ObjectID) bool { return id.Kind() == sheep.KindData && released[id.Index()] })
	}
}

// forget forgets the writes to some objects. The caller holds mu.
func (f *Client) forget(v *replayBuffer, which func(sheep.ObjectID) bool) {
	v.writes = slices.DeleteFunc(v.writes, func(w bufferedWrite) bool {
		gone := which(w.id)
		if gone {
			f.recycle(v, w)
		}
		return gone
	})
}

// recycle gives the memory of w back. The caller holds mu.
func (f *Client) recycle(v *replayBuffer, w bufferedWrite) {
	v.bytes -= int64(len(w.data.B)) + writeCost
	f.buffers.Put(w.data)
}
