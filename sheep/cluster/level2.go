package cluster

import (
	"context"
	"errors"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/access"
	"sheepdog/sheep/cluster/internal/state"
)

// At feature level 2 exclusive locks stand in for attachments. The next release drops this file.

// lockFor is Claim. It returns sheep.ErrAgain if the level has risen.
func (a *Attachments) lockFor(ctx context.Context, claim access.Claim) error {
	w := &claim.Writer
	head, ok := a.vdis.Head(claim.Disk)
	if !ok {
		return sheep.ErrNoVDI
	}
	if _, err := a.Judge(head, w, false); !claim.Lock && !errors.Is(err, access.ErrUnclaimed) {
		return err
	}
	want := LockRequest{Client: sheep.Client{Kind: w.Client.Kind, Addr: w.Addr}, Writer: w.Client.Token}
	if !w.Anonymous() {
		want.Session = w.Session
	}
	return a.locks.Lock(ctx, head, want)
}

// unlockFor is Report. A lock ends with its connections, in whatever way these end.
func (a *Attachments) unlockFor(ctx context.Context, disk string, w *access.Writer, seen access.Sighting) error {
	head, _ := a.vdis.Head(disk)
	if l := a.locks.LockOf(head); seen == access.Reappeared || !a.hasTenure(head, w) && !state.HoldsLock(&l, w, access.Gate{Life: a.inc}) {
		return nil
	}
	return a.locks.Unlock(ctx, head, false, a.self)
}

// hasTenure reports whether w's client gives back a lock that it has taken on any connection.
func (a *Attachments) hasTenure(head sheep.VDIID, w *access.Writer) bool {
	return w.Session == 0 && w.Client.Token != 0 && a.locks.TenureOf(head).Writer == w.Client.Token
}
