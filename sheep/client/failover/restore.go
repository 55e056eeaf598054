package failover

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/wire"
	"sheepdog/sheep/volume/inode"
)

// A sheep that dies may take deferred writes with it. The client still has them in its
// replay buffer. It may send them again only if no other client can have written since,
// because a replay would undo the newer data. Otherwise it reads the ranges back, and a
// difference makes the next flush fail.

// restoreWidth is how many objects are restored at the same time.
const restoreWidth = 16

// restore takes the locks and replays the buffered writes through p. It fails if p is
// unusable. No endpoint is current meanwhile, so no write is added.
func (f *Client) restore(p *endpoint) error {
	if err := f.relock(p); err != nil {
		return err
	}
	f.mu.Lock()
	var all [][]bufferedWrite
	for _, v := range f.replay {
		if v.excess != 0 {
			v.lost = errors.Join(v.lost, fmt.Errorf("%w: more was written without a flush than is kept for another sheep", sheep.ErrIO))
			v.excess = 0
		}
		all = append(all, byObject(v.writes)...)
	}
	f.mu.Unlock()
	if len(all) > 0 {
		f.cfg.Log.Info("replays or verifies writes that were not flushed", "node", p.addr, "objects", len(all))
	}
	return f.repeatAll(p, all)
}

// byObject returns the writes to each object, in order. Writes to different objects
// cannot overlap, so they may be replayed in parallel.
func byObject(writes []bufferedWrite) [][]bufferedWrite {
	objects := make(map[sheep.ObjectID][]bufferedWrite)
	for _, w := range writes {
		objects[w.id] = append(objects[w.id], w)
	}
	all := make([][]bufferedWrite, 0, len(objects))
	for _, writes := range objects {
		all = append(all, writes)
	}
	return all
}

// repeatAll sends writes, those to one object in their order.
func (f *Client) repeatAll(p *endpoint, all [][]bufferedWrite) error {
	ctx, cancel := context.WithCancelCause(f.ctx)
	defer cancel(nil)
	work := make(chan []bufferedWrite)
	var wg sync.WaitGroup
	for range min(restoreWidth, len(all)) {
		wg.Go(func() {
			for writes := range work {
				if err := f.repeat(ctx, p, writes); err != nil {
					cancel(err)
				}
			}
		})
	}
	for _, writes := range all {
		work <- writes
	}
	close(work)
	wg.Wait()
	return context.Cause(ctx)
}

// repeat replays the writes to one object, or verifies them if another client may have
// written since. It also verifies them if the VDI has become a snapshot, or if a drive is full:
// the object may have them anyway. Any other refused write is lost.
func (f *Client) repeat(ctx context.Context, p *endpoint, writes []bufferedWrite) error {
	f.mu.Lock()
	v := f.replay[writes[0].id.VDI()]
	exclusive := v != nil && v.exclusive()
	f.mu.Unlock()
	if !exclusive {
		return f.verify(ctx, p, writes)
	}
	for _, w := range f.latest(writes) {
		h := proto.Header{
			Version: proto.OpWriteObj.Version(), Op: proto.OpWriteObj, Flags: proto.FlagWrite | proto.FlagCache | proto.FlagNoObjectCache,
			Body: proto.ObjectBody{ID: w.id, Off: w.off}.Body(),
		}
		bounded, cancel := context.WithTimeout(ctx, restoreTimeout)
		resp, _, err := p.conn.Do(bounded, h, w.data.B, nil)
		cancel()
		switch {
		case err != nil:
			return err
		case sheep.OtherGateway.MayCure(resp.Result.Err()):
			return resp.Result.Err()
		case resp.Result == proto.ResultReadOnly:
			if err := f.verify(ctx, p, writes); err != nil {
				return err
			}
			f.mu.Lock()
			defer f.mu.Unlock()
			f.forgetObject(w.id) // the snapshot has made them durable
			return nil
		case resp.Result == proto.ResultNoSpace:
			return f.verify(ctx, p, writes)
		case resp.Result != proto.ResultSuccess:
			return f.refused(ctx, p, w, resp.Result.Err())
		}
	}
	return nil
}

// latest returns the parts of writes to one object that no later one has replaced. A replay of
// the other parts would show old data to readers and snapshots for a moment. A reader may have
// seen an unanswered write too, so its bytes take the place of the buffered ones.
func (f *Client) latest(writes []bufferedWrite) (parts []bufferedWrite) { // by offset, without overlaps
	endOf := func(w bufferedWrite) uint32 { return w.off + uint32(len(w.data.B)) }
	for _, w := range slices.Backward(writes) {
		i := sort.Search(len(parts), func(i int) bool { return endOf(parts[i]) > w.off })
		for from := w.off; from < endOf(w); from, i = endOf(parts[i]), i+1 {
			to := endOf(w)
			if i < len(parts) {
				to = min(to, parts[i].off)
			}
			if from < to {
				parts = slices.Insert(parts, i, bufferedWrite{id: w.id, off: from, data: &wire.Buffer{B: w.data.B[from-w.off : to-w.off]}})
			}
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for c := range f.inFlight {
		for _, w := range parts {
			if from, to := max(c.off, w.off), min(c.off+uint32(len(c.payload)), endOf(w)); c.id == w.id && from < to {
				w.data.B = slices.Clone(w.data.B) // the buffer keeps what was answered
				copy(w.data.B[from-w.off:to-w.off], c.payload[from-c.off:])
			}
		}
	}
	return parts
}

var errChanged = errors.New("the cluster has lost it, or another client has overwritten it")

// verify makes the next flush fail unless the object still has its buffered writes. It
// returns an error if p is unusable.
func (f *Client) verify(ctx context.Context, p *endpoint, writes []bufferedWrite) error {
	from, to := writes[0].off, writes[0].off
	for _, w := range writes {
		from, to = min(from, w.off), max(to, w.off+uint32(len(w.data.B)))
	}
	for ; from < to; from += rpc.MaxTransfer {
		switch err := f.compare(ctx, p, extent{writes[0].id, from, min(to, from+rpc.MaxTransfer)}, writes); {
		case err == nil:
		case unusable(ctx, p, err):
			return err
		default:
			return f.refused(ctx, p, writes[0], err)
		}
	}
	return nil
}

// unusable reports whether err tells of p, and not of the object.
func unusable(ctx context.Context, p *endpoint, err error) bool {
	return p.conn.Err() != nil || ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded) || sheep.OtherGateway.MayCure(err)
}

// compare returns errChanged unless x holds what writes have left there. It skips the bytes
// of unanswered writes: these may have arrived, and are sent again anyway.
func (f *Client) compare(ctx context.Context, p *endpoint, x extent, writes []bufferedWrite) error {
	ctx, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()
	got := make([]byte, x.end-x.off)
	if err := rpc.NewObjects(p.conn).Read(ctx, sheep.Ref{ID: x.id}, got, x.off); err != nil {
		return err
	}
	want := bytes.Clone(got)
	for _, w := range writes {
		if from, to := max(w.off, x.off), min(w.off+uint32(len(w.data.B)), x.end); from < to {
			copy(want[from-x.off:], w.data.B[from-w.off:])
		}
	}
	f.mu.Lock()
	for w := range f.inFlight {
		if from, to := max(w.off, x.off), min(w.off+uint32(len(w.payload)), x.end); w.id == x.id && from < to {
			copy(want[from-x.off:to-x.off], got[from-x.off:])
		}
	}
	f.mu.Unlock()
	if !bytes.Equal(got, want) {
		return errChanged
	}
	return nil
}

// refused drops the buffered writes to the object of w, and makes the next flush fail. The
// objects of a snapshot are an exception: the snapshot has flushed them, and its deletion
// removes them. refused returns an error if p is unusable.
func (f *Client) refused(ctx context.Context, p *endpoint, w bufferedWrite, why error) error {
	released := false
	if sheep.IsAny(why, sheep.ErrNoObject, sheep.ErrNoVDI) {
		var err error
		if released, err = isFormerHead(ctx, p, w.id.VDI()); err != nil && unusable(ctx, p, err) {
			return err
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if v := f.replay[w.id.VDI()]; v != nil && !released {
		f.cfg.Log.Warn("an unflushed write cannot be repeated", "oid", w.id, "err", why)
		v.lost = errors.Join(v.lost, fmt.Errorf("%w: repeat a write to object %v: %w", sheep.ErrIO, w.id, why))
	}
	f.forgetObject(w.id)
	return nil
}

// isFormerHead reports whether the VDI has become a snapshot, or is gone.
func isFormerHead(ctx context.Context, p *endpoint, id sheep.VDIID) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()
	var snapTime [8]byte
	err := rpc.NewObjects(p.conn).Read(ctx, sheep.Ref{ID: sheep.InodeObject(id)}, snapTime[:], inode.SnapTimeField)
	if sheep.IsAny(err, sheep.ErrNoObject, sheep.ErrNoVDI) {
		return true, nil
	}
	return err == nil && snapTime != [8]byte{}, err
}

// forgetObject forgets the writes to an object. The caller holds mu.
func (f *Client) forgetObject(id sheep.ObjectID) {
	if v := f.replay[id.VDI()]; v != nil {
		f.forget(v, func(other sheep.ObjectID) bool { return other == id })
	}
}
