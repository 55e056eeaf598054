package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/proto"
)

// restoreWidth is how many objects are restored at the same time.
const restoreWidth = 16

// restore gives p the locks and the writes that are kept. It fails if p is no
// good. The caller sees to it that nothing else is noted meanwhile.
func (r *Failover) restore(p *endpoint) error {
	if err := r.relock(p); err != nil {
		return err
	}
	r.mu.Lock()
	var all [][]bufferedWrite
	for _, v := range r.kept {
		if v.excess != 0 {
			v.lost = errors.Join(v.lost, fmt.Errorf("%w: more was written without a flush than is kept for another sheep", sheep.ErrIO))
			v.excess = 0
		}
		all = append(all, byObject(v.writes)...)
	}
	r.mu.Unlock()
	if len(all) > 0 {
		r.cfg.Log.Info("replays or verifies writes that were not flushed", "node", p.addr, "objects", len(all))
	}
	return r.repeatAll(p, all)
}

// byObject returns the writes to each object, in order.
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
func (r *Failover) repeatAll(p *endpoint, all [][]bufferedWrite) error {
	ctx, cancel := context.WithCancelCause(r.ctx)
	defer cancel(nil)
	work := make(chan []bufferedWrite)
	var wg sync.WaitGroup
	for range min(restoreWidth, len(all)) {
		wg.Go(func() {
			for writes := range work {
				if err := r.repeat(ctx, p, writes); err != nil {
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
// written since. A refused write is lost, unless the VDI has become a snapshot that has
// it.
func (r *Failover) repeat(ctx context.Context, p *endpoint, writes []bufferedWrite) error {
	r.mu.Lock()
	v := r.kept[writes[0].id.VDI()]
	exclusive := v != nil && v.exclusive()
	r.mu.Unlock()
	if !exclusive {
		return r.verify(ctx, p, writes)
	}
	for _, w := range writes {
		h := proto.Header{
			Version: proto.OpWriteObj.Version(), Op: proto.OpWriteObj, Flags: proto.FlagWrite | proto.FlagCache,
			Body: proto.ObjectBody{ID: w.id, Off: w.off}.Body(),
		}
		soon, cancel := context.WithTimeout(ctx, restoreTimeout)
		resp, _, err := p.conn.Do(soon, h, *w.data, nil)
		cancel()
		switch {
		case err != nil:
			return err
		case sheep.OtherGateway.MayCure(resp.Result.Err()):
			return resp.Result.Err()
		case resp.Result == proto.ResultReadOnly:
			if err := r.verify(ctx, p, writes); err != nil {
				return err
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			r.forgetObject(w.id) // the snapshot has made them durable
			return nil
		case resp.Result != proto.ResultSuccess:
			r.refused(w, resp.Result.Err())
			return nil
		}
	}
	return nil
}

var errChanged = errors.New("the cluster has lost it, or another client has overwritten it")

// verify makes the next flush fail unless the object still has its buffered writes. It
// returns an error if p is no good.
func (r *Failover) verify(ctx context.Context, p *endpoint, writes []bufferedWrite) error {
	from, to := writes[0].off, writes[0].off
	for _, w := range writes {
		from, to = min(from, w.off), max(to, w.off+uint32(len(*w.data)))
	}
	for ; from < to; from += maxTransfer {
		switch err := r.compare(ctx, p, extent{writes[0].id, from, min(to, from+maxTransfer)}, writes); {
		case err == nil:
		case p.conn.Err() != nil, ctx.Err() != nil, errors.Is(err, context.DeadlineExceeded), sheep.OtherGateway.MayCure(err):
			return err
		default:
			r.refused(writes[0], err)
			return nil
		}
	}
	return nil
}

// compare returns errChanged unless x holds what writes have left there. It skips the bytes
// of unanswered writes: these may have arrived, and are sent again anyway.
func (r *Failover) compare(ctx context.Context, p *endpoint, x extent, writes []bufferedWrite) error {
	ctx, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()
	got := make([]byte, x.end-x.off)
	if err := NewObjects(p.conn).Read(ctx, sheep.Ref{ID: x.id}, got, x.off); err != nil {
		return err
	}
	want := bytes.Clone(got)
	for _, w := range writes {
		if from, to := max(w.off, x.off), min(w.off+uint32(len(*w.data)), x.end); from < to {
			copy(want[from-x.off:], (*w.data)[from-w.off:])
		}
	}
	r.mu.Lock()
	for w := range r.inFlight {
		if from, to := max(w.off, x.off), min(w.end, x.end); w.id == x.id && from < to {
			copy(want[from-x.off:to-x.off], got[from-x.off:])
		}
	}
	r.mu.Unlock()
	if !bytes.Equal(got, want) {
		return errChanged
	}
	return nil
}

// refused notes that a write, and what followed it, cannot be repeated.
func (r *Failover) refused(w bufferedWrite, err error) {
	r.cfg.Log.Warn("an unflushed write cannot be repeated", "oid", w.id, "err", err)
	r.mu.Lock()
	defer r.mu.Unlock()
	if v := r.kept[w.id.VDI()]; v != nil {
		v.lost = errors.Join(v.lost, fmt.Errorf("%w: repeat a write to object %v: %w", sheep.ErrIO, w.id, err))
		r.forgetObject(w.id)
	}
}

// forgetObject forgets the writes to an object. The caller holds mu.
func (r *Failover) forgetObject(id sheep.ObjectID) {
	if v := r.kept[id.VDI()]; v != nil {
		r.forget(v, func(kept sheep.ObjectID) bool { return kept == id })
	}
}
