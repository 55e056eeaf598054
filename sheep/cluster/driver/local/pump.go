package local

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/internal/boottime"
)

// pump applies all records that the log has now.
func (d *Driver) pump(m cluster.Machine) error {
	for !d.pumped.gone {
		r, ok, err := d.pumped.reader.next()
		if err != nil {
			return fmt.Errorf("local cluster: %w", err)
		}
		if !ok {
			d.applied(d.pumped.reader.end())
			return d.limit()
		}
		d.pumped.index++
		if r.kind == recordRotate {
			if err := d.rotate(m); err != nil {
				return fmt.Errorf("local cluster: end of %s: %w", logName(d.pumped.reader.log.generation), err)
			}
			continue
		}
		d.apply(r, m)
		if r.author == d.self {
			d.readBack(r.number)
		}
		d.done.Store(d.pumped.reader.off)
	}
	return nil
}

// apply gives the machine the entry that a record stands for, if any.
func (d *Driver) apply(r record, m cluster.Machine) {
	d.mu.Lock()
	entries := d.roster.apply(d.pumped.index, r)
	d.mu.Unlock()
	for _, e := range entries {
		if e.Kind == cluster.EntryLeave && e.Member == d.self {
			d.depart(r.author, string(e.Data))
		}
		m.Apply(e)
	}
}

// depart ends this process's membership.
func (d *Driver) depart(author sheep.Incarnation, reason string) {
	d.lease.beat.Store(0)
	d.pumped.gone = true
	if author != d.self {
		d.pumped.left = fmt.Errorf("%w: this process was expelled: %s", sheep.ErrCluster, reason)
	}
}

// limit ends a generation that exceeds MaxLog. It waits until the disk has space for the
// next one, because a failed rotation would end all processes.
func (d *Driver) limit() error {
	l := d.pumped.reader.log
	if d.pumped.rotating || d.pumped.reader.end()-l.start < d.cfg.MaxLog || !l.hasSpace(l.start+d.cfg.MaxLog) {
		return nil
	}
	d.pumped.rotating = true
	return d.append(recordRotate, nil, nil)
}

// rotate switches to the next generation, which starts with a snapshot. The first process
// to get here writes it. Every process checks that the snapshot equals its own state.
func (d *Driver) rotate(m cluster.Machine) error {
	old := d.pumped.reader.log.generation
	snapshot := m.Snapshot()
	d.mu.Lock()
	r := d.roster
	// The generation has ended, so this process must not repeat its own rotate record.
	for number, w := range d.pending {
		if w.kind == recordRotate {
			delete(d.pending, number)
		}
	}
	d.mu.Unlock()
	if err := d.createNext(old, r, snapshot); err != nil {
		return err
	}
	l, err := openLog(d.dir, old+1, d.boot)
	if err != nil {
		return err
	}
	if l.index != d.pumped.index || !bytes.Equal(l.roster, r.marshal()) || !bytes.Equal(l.snapshot, snapshot) {
		return errors.Join(fmt.Errorf("%w: this process has come to another state than the one that wrote %s",
			sheep.ErrCluster, logName(old+1)), l.file.Close())
	}
	return d.use(l, r)
}

// createNext creates the generation after old, unless it exists. A process that was
// stopped for long must not create a generation that the others have already removed. They
// keep each generation for longer than Expel, so only a slower call needs the second
// check.
func (d *Driver) createNext(old uint64, r roster, snapshot []byte) error {
	begin := boottime.Now()
	if d.outrun(old + 1) {
		return nil
	}
	made, err := createLog(d.dir, old+1, d.self, d.boot, d.pumped.index, r.marshal(), snapshot)
	if err != nil {
		return err
	}
	if made && boottime.Now()-begin > int64(d.cfg.Expel) && d.outrun(old+1) {
		return errors.Join(fmt.Errorf("%w: the other processes are generations ahead", sheep.ErrCluster),
			d.dir.Remove(logName(old+1)))
	}
	return nil
}

// outrun reports whether there is a generation after g.
func (d *Driver) outrun(g uint64) bool {
	gens, err := generations(d.dir)
	return err != nil || slices.ContainsFunc(gens, func(other uint64) bool { return other > g })
}
