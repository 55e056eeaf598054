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
		r.cfg.Log.Info("repeats writes that were not flushed", "node", p.addr, "objects", len(all))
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

// repeat sends the writes to one object. One that is refused is lost, unless the VDI has
// become a snapshot that has it: the snapshot has made it durable.
func (r *Failover) repeat(ctx context.Context, p *endpoint, writes []bufferedWrite) error {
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
		case elsewhere(resp.Result):
			return resp.Result.Err()
		case resp.Result == proto.ResultReadOnly && has(ctx, p, writes):
			r.mu.Lock()
			defer r.mu.Unlock()
			r.forgetObject(w.id)
			return nil
		case p.conn.Err() != nil:
			return p.conn.Err()
		case resp.Result != proto.ResultSuccess:
			r.refused(w, resp.Result.Err())
			return nil
		}
	}
	return nil
}

// has reports whether the object of writes has what they have left there. If they are far
// apart, as in large objects only, it does not look.
func has(ctx context.Context, p *endpoint, writes []bufferedWrite) bool {
	from, to := writes[0].off, writes[0].off
	for _, w := range writes {
		from, to = min(from, w.off), max(to, w.off+uint32(len(*w.data)))
	}
	if to-from > maxTransfer {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()
	there := make([]byte, to-from)
	if err := NewObjects(p.conn).Read(ctx, sheep.Ref{ID: writes[0].id}, there, from); err != nil {
		return false
	}
	want := bytes.Clone(there)
	for _, w := range writes {
		copy(want[w.off-from:], *w.data)
	}
	return bytes.Equal(there, want)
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
