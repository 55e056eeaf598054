package cache

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"

	"sheepdog/sheep"
)

// A replay is what a crash has left of one ticket.
type replay struct {
	checkpoint
	writes map[uint64]foundWrite // by number; the intact ones after durable
}

type foundWrite struct {
	id     sheep.ObjectID
	record *record
}

// recover reads the files of an earlier run. Only Open calls it, so it needs no mutex.
func (c *Cache) recover() error {
	names, err := c.fs.List(".")
	if err != nil {
		return err
	}
	files := make(map[string][]string)
	for _, name := range names {
		files[path.Ext(name)] = append(files[path.Ext(name)], name)
	}
	for _, name := range files[pullsSuffix] {
		c.remove(name)
	}
	replays := make(map[sheep.Ticket]replay)
	for _, name := range files[checkpointSuffix] {
		if cp, ok := c.readCheckpoint(name); ok {
			replays[cp.ticket] = replay{cp, make(map[uint64]foundWrite)}
		} else {
			c.remove(name)
		}
	}
	intact := true
	for _, name := range files[writesSuffix] {
		if len(replays) == 0 {
			c.remove(name)
		} else if err := c.scan(name, replays); err != nil {
			c.cfg.Log.Warn("a file of the object cache is damaged", "file", name, "err", err)
			intact = false
		}
	}
	for _, r := range replays {
		c.restore(r, intact)
	}
	c.reclaim(c.cfg.Size)
	return nil
}

// readCheckpoint returns false for a checkpoint that is unreadable, torn or of another
// version. Its ticket is then not resumed, and the write loss stays in the cluster log.
func (c *Cache) readCheckpoint(name string) (checkpoint, bool) {
	f, err := c.fs.Open(name, 0)
	if err != nil {
		return checkpoint{}, false
	}
	defer f.Close()
	b := make([]byte, checkpointSize)
	n, _ := f.ReadAt(b, 0) // a short one does not decode
	cp, ok := decodeCheckpoint(b[:n])
	return cp, ok && name == checkpointName(cp.ticket)
}

// scan adds the intact writes of a segment to their replays. A last record that is cut
// short is no error: the process died before it answered that write.
func (c *Cache) scan(name string, replays map[sheep.Ticket]replay) (err error) {
	s := &segment{name: name}
	if s.file, err = c.fs.Open(name, 0); err != nil {
		return err
	}
	c.space.enqueue(s, false)
	if s.size, err = s.file.Size(); err != nil {
		return err
	}
	c.space.used += s.size
	b := make([]byte, fixedHeaderSize)
	for pos := int64(0); pos+fixedHeaderSize <= s.size; {
		if _, err := s.file.ReadAt(b, pos); err != nil {
			return err
		}
		h, r, ok := decodeHeader(b)
		if !ok {
			return errChecksum
		}
		r.segment, r.pos = s, pos+int64(headerSize(r.len()))
		pos += int64(h.size)
		if to, ok := replays[h.ticket]; ok && r.seq > to.durable && pos <= s.size {
			if err := c.verify(r); err != nil {
				return err
			}
			to.writes[r.seq] = foundWrite{h.id, r}
		}
	}
	return nil
}

// verify loads the checksums of a record and compares them with its data.
func (c *Cache) verify(r *record) error {
	r.sums = make([]byte, 4*blocks(r.len()))
	if _, err := r.segment.file.ReadAt(r.sums, r.pos-int64(len(r.sums))); err != nil {
		return err
	}
	buf := c.buffers.Get(r.len())
	defer c.buffers.Put(buf)
	return r.read(buf.B, 0)
}

// restore makes a volume of the writes of r up to the first gap. So the result is a state
// that the client has seen. Only a run under the same boot can know that no write follows
// the last one found.
func (c *Cache) restore(r replay, intact bool) {
	v := newVolume(r.vdi)
	v.ticket, v.durable, v.last = r.ticket, r.durable, r.durable
	c.space.used += checkpointCost
	for w, ok := r.writes[v.last+1]; ok; w, ok = r.writes[v.last+1] {
		w.record.segment.holds++
		c.enterWrite(v, w.id, w.record)
	}
	if v.last < r.pushing { // the cluster may have newer bytes than these
		c.abandon(v)
		return
	}
	v.recovered = intact && len(v.pending) == len(r.writes) && c.cfg.Boot != "" && r.boot == c.bootHash()
	c.found[v.id] = append(c.found[v.id], v)
}

// Unfinished returns the VDIs that had a ticket when an earlier run ended. The gateway
// must call Resume for each before it serves that VDI.
func (c *Cache) Unfinished() []sheep.VDIID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(maps.Keys(c.found))
}

// Resume pushes the writes that an earlier run has left of a VDI, if nobody has used the
// VDI since. This node then owns the VDI. ref gives the policy and size of its data objects.
// Resume drops the writes in any case. Unless it has pushed all that were answered, the
// cluster log reports a write loss.
func (c *Cache) Resume(ctx context.Context, ref sheep.Ref) {
	c.mu.Lock()
	found := c.found[ref.ID.VDI()]
	delete(c.found, ref.ID.VDI())
	c.mu.Unlock()
	for _, v := range found {
		log := c.cfg.Log.With("vdi", v.id, "writes", len(v.pending))
		err := c.resume(ctx, v, ref)
		switch {
		case err == nil:
			log.Info("the object cache has pushed the writes of its last run", "complete", v.recovered)
		case ctx.Err() != nil:
			return // the next run tries again
		default:
			log.Warn("the object cache drops the unflushed writes of its last run", "err", err)
		}
		c.abandon(v)
	}
}

// resume pushes v under a new generation: the holders refuse that of the dead owner.
func (c *Cache) resume(ctx context.Context, v *volume, ref sheep.Ref) (err error) {
	ref.Generation, err = c.cluster.ResumeTicket(ctx, v.id, v.ticket)
	if errors.Is(err, sheep.ErrNoTicket) && v.recovered && len(v.pending) > 0 {
		// The log has begun anew, but the machine has not: a client may have lived on.
		return errors.Join(err, c.cluster.ReportLoss(ctx, v.id))
	}
	if err != nil {
		return err
	}
	v.ref = ref
	if err = c.commit(ctx, v); err != nil && ctx.Err() == nil {
		// A power cut may bring the dropped files back, and an open ticket would let them replay.
		err = errors.Join(err, c.cluster.CloseTicket(ctx, v.id, v.ticket, false))
	}
	return err
}
