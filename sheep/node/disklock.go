package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/vdi"
)

// locking reports whether the cluster locks disks at present.
func (s *disks) locking() bool { return s.cluster.View().Settings.Flags&cluster.FlagLocks != 0 }

// lock takes the VDI lock of sel, or of what has taken its place meanwhile.
func (s *disks) lock(ctx context.Context, sel *selection, session uint64) error {
	want := cluster.LockRequest{Session: session}
	want.Client = sheep.CallerOf(ctx).Copy().Client
	for {
		err := s.cluster.Lock(ctx, sel.vdi.ID, want)
		if errors.Is(err, sheep.ErrVDILocked) {
			return fmt.Errorf("%w: %s is in use by %s; dog vdi lock list shows all locks", err, sel.name, holder(s.cluster.LockOf(sel.vdi.ID)))
		}
		if err != nil {
			return errors.Join(err, s.cluster.EndSession(ctx, session)) // it may be in the log all the same
		}
		now, err := s.host.Lookup(ctx, sel.name, "", 0)
		if err == nil && now.ID == sel.vdi.ID {
			return nil
		}
		if err := errors.Join(err, s.cluster.EndSession(ctx, session)); err != nil {
			return err
		}
		sel.vdi = now
	}
}

// holder says who has a lock.
func holder(l sheep.Lock) string {
	switch {
	case l.State == sheep.Exclusive && l.Holder.Client != (sheep.Client{}):
		return fmt.Sprintf("client %v of sheep %v since %s", l.Holder.Client, l.Owner, l.Holder.Since.Local().Format(time.DateTime))
	case l.State == sheep.Exclusive:
		return "a client of sheep " + l.Owner.String()
	case len(l.Participants) > 0:
		return fmt.Sprintf("%d clients that share it, the first of sheep %v", len(l.Participants), l.Participants[0].Node)
	}
	return "a client that has just gone"
}

// lost reports whether the disk had a lock and somebody has taken it away.
func (d *openDisk) lost() bool {
	_, err := d.claim.Check(d.VDI().ID)
	return d.session.Load() != 0 && err != nil
}

// WriteAt is that of the vdi.Disk, for those who have the lock.
func (d *openDisk) WriteAt(ctx context.Context, p []byte, off uint64, durable bool) error {
	if err := d.lockLater(ctx); err != nil {
		return err
	}
	return d.Disk.WriteAt(sheep.WithClaim(ctx, d.claim), p, off, durable)
}

// Zero is that of the vdi.Disk, for those who have the lock.
func (d *openDisk) Zero(ctx context.Context, off, n uint64, opts vdi.ZeroOptions) error {
	if err := d.lockLater(ctx); err != nil {
		return err
	}
	return d.Disk.Zero(sheep.WithClaim(ctx, d.claim), off, n, opts)
}

// lockLater takes the lock of a disk that was opened while the cluster did not lock, if
// it does now.
func (d *openDisk) lockLater(ctx context.Context) error {
	if !d.writer || d.session.Load() != 0 || !d.disks.locking() {
		return nil
	}
	d.taking.Lock()
	defer d.taking.Unlock()
	if d.session.Load() != 0 {
		return nil
	}
	session := d.disks.cluster.NewSession()
	if err := d.disks.lock(ctx, &selection{name: d.slot.key.name, vdi: d.VDI()}, session); err != nil {
		return err
	}
	d.session.Store(session)
	_, err := d.claim.Check(d.VDI().ID)
	return err
}
