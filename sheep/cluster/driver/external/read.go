package external

import (
	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/internal/boottime"
)

// A reader is the Driver as its Log sees it.
type reader struct {
	*Driver
	machine cluster.Machine
}

func (r reader) Restore(b []byte) error {
	var c checkpoint
	if len(b) > 0 {
		if err := decode(b, &c, &c.Format); err != nil {
			return err
		}
	}
	if c.Roster.Status == nil {
		c.Roster.Status = map[sheep.Incarnation]status{}
	}
	r.mu.Lock()
	r.roster = c.Roster
	r.mu.Unlock()
	return r.machine.Restore(c.Roster.Index, c.Machine)
}

func (r reader) Checkpoint() []byte {
	snapshot := r.machine.Snapshot()
	r.mu.Lock()
	defer r.mu.Unlock()
	return encode(checkpoint{format, r.roster, snapshot})
}

func (r reader) Apply(b []byte) error {
	var rec record
	if err := decode(b, &rec, &rec.Format); err != nil {
		return err
	}
	entries, done, err := r.account(&rec)
	for _, e := range entries {
		r.machine.Apply(e)
	}
	for _, ch := range done {
		close(ch)
	}
	return err
}

// account updates the roster, the detector and the lease. It returns the record's entries,
// and the channels to close after them. The error says that the record ends this process's
// membership.
func (r reader) account(rec *record) (entries []cluster.Entry, done []chan struct{}, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	self := r.self.Incarnation
	_, wasMember := r.roster.Status[self]
	entries = r.roster.apply(rec)
	r.detector.observe(&r.roster, rec, boottime.Now())
	if rec.From == self && rec.Number == r.last.number {
		done, r.last.done = r.last.done, nil // the Log may deliver the record again
	}
	switch s, member := r.roster.Status[self]; {
	case member && s.Beat == r.last.number && !r.leaving:
		r.leaseEnd.Store(r.last.at + int64(r.cfg.Lease()))
	case member:
	case wasMember:
		r.leaseEnd.Store(0)
		err = errExpelled // Run hides it from a caller that has asked to leave
	case r.detector.decided() && !r.announced:
		r.announced = true
		r.joinable <- struct{}{}
	}
	return entries, done, err
}
