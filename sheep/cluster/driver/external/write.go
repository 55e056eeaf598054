package external

import (
	"context"
	"time"

	"sheepdog/sheep/cluster/internal/boottime"
)

// maxRequests bounds the requests of one record.
const maxRequests = 1024

// A sent describes a record that this process has given to the Log.
type sent struct {
	number uint64
	at     int64           // by boottime.Now, before the Log had it
	done   []chan struct{} // the reader closes them when it has applied the record
}

// write sends records until ctx or the Log ends. One record is in flight at a time, and
// the requests that arrive meanwhile share the next one.
func (d *Driver) write(ctx context.Context) {
	tick := time.NewTicker(d.cfg.Heartbeat())
	defer tick.Stop()
	healthy := true
	back := d.send(d.compose(healthy), nil)
	for {
		select {
		case <-back:
		case <-d.ended:
			return
		case <-ctx.Done():
			return
		}
		var requests <-chan request
		if d.leaseEnd.Load() != 0 { // the log ignores the messages of a process that is no member
			requests = d.requests
		}
		var batch []request
		select {
		case first := <-requests:
			batch = d.gather(first)
		case <-tick.C:
			healthy = d.healthy()
		case <-d.joinable:
		case <-d.ended:
			return
		case <-ctx.Done():
			return
		}
		back = d.send(d.compose(healthy), batch)
	}
}

func (d *Driver) healthy() bool {
	if d.self.Health == nil {
		return true
	}
	err := d.self.Health()
	if err != nil {
		d.cfg.Log.Error("the lease of this node is not renewed", "err", err)
	}
	return err == nil
}

// gather returns req and as many waiting requests as fit into one record.
func (d *Driver) gather(req request) (batch []request) {
	for size := 0; ; {
		batch = append(batch, req)
		for _, m := range req.messages {
			size += len(m)
		}
		if size >= maxPayload || len(batch) == maxRequests {
			return batch
		}
		select {
		case req = <-d.requests:
		default:
			return batch
		}
	}
}

// compose returns what this process has to say about the membership.
func (d *Driver) compose(healthy bool) record {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch _, member := d.roster.Status[d.self.Incarnation]; {
	case !healthy:
		return record{}
	case member:
		return record{Beat: true, Expel: d.detector.expulsions(false)}
	case d.detector.decided():
		return record{Beat: true, Expel: d.detector.expulsions(true), Join: &join{d.cfg.Node, d.cfg.Timeout, d.self.Hello}}
	}
	return record{Dead: d.detector.predecessors()} // so that other joiners do not wait for them
}

// send gives rec to the Log, with the messages of batch. The result is closed when the
// record is applied.
func (d *Driver) send(rec record, batch []request) <-chan struct{} {
	back := make(chan struct{})
	done := []chan struct{}{back}
	for _, req := range batch {
		rec.Messages = append(rec.Messages, req.messages...)
		done = append(done, req.done)
	}
	d.mu.Lock()
	d.last = sent{d.last.number + 1, boottime.Now(), done}
	rec.Format, rec.From, rec.Number, rec.Time = format, d.self.Incarnation, d.last.number, time.Now().UnixNano()
	d.mu.Unlock()
	select {
	case <-d.outbox: // a leave replaces a record that the Log has not taken
	default:
	}
	d.outbox <- encode(rec)
	return back
}

// leave gives the lease up, and then logs this process's leave if the service answers.
// Otherwise the others will expel the process.
func (d *Driver) leave() {
	d.mu.Lock()
	d.leaving = true
	d.leaseEnd.Store(0)
	mayHaveJoined := d.detector.current
	d.mu.Unlock()
	if !mayHaveJoined {
		return
	}
	select {
	case <-d.send(record{Leave: true}, nil):
	case <-d.ended:
	case <-time.After(d.cfg.Lease() / 2):
	}
}
