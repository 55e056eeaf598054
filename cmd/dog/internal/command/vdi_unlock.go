package command

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// vdiLockUnlock breaks the lock of a VDI.
func vdiLockUnlock(ctx context.Context, s *session) error {
	id, err := s.Lookup(ctx, s.name(), s.opts.snapshot)
	if err != nil {
		return failed(err, "Failed to find VDI %s: %s", s.describe(0), remote.Text(err))
	}
	states, err := s.States(ctx)
	if err != nil {
		return failed(err, "Failed to get VDI state")
	}
	for _, state := range states {
		if state.VDI == id && locked(state) {
			return s.unlock(ctx, s.name(), s.opts.snapshot, state)
		}
	}
	return fail(ExitFailure, "VDI %s is not locked", s.describe(id))
}

// unlock breaks the lock of a VDI. If attachments stand for the lock, it detaches their clients.
func (s *session) unlock(ctx context.Context, name string, v remote.Version, state proto.VDIState) error {
	clients, err := s.clientsOf(ctx, name, v)
	if err != nil {
		return err
	}
	if len(clients) == 0 || state.Lock.State == sheep.Shared {
		return s.release(ctx, state)
	}
	return s.detach(ctx, name, clients)
}

// detach puts clients on the blocklist of a disk, and says so.
func (s *session) detach(ctx context.Context, name string, clients []sheep.Attachment) error {
	for _, a := range clients {
		client, say := a.Client.String(), s.warn
		switch err := s.SetAccess(ctx, name, sheep.OrderDetach, client); {
		case errors.Is(err, sheep.ErrInvalid):
			continue // it has closed the disk meanwhile
		case err != nil:
			return failed(err, "Failed to detach %s from %s: %s", client, name, remote.Text(err))
		case a.Client.Kind == sheep.KindNative:
			say = s.hint // C's dog is silent, and a native client that opens the disk anew is admitted
		}
		say("%s", sheep.Printable(s.fenced(name, client)))
	}
	return nil
}

// release releases the lock. For a shared lock it asks every holder, because a daemon
// releases only its own share.
func (s *session) release(ctx context.Context, state proto.VDIState) error {
	if state.Lock.State == sheep.Exclusive {
		if err := s.Release(ctx, state.VDI, proto.LockNormal, ""); err != nil {
			return failed(err, "Failed to unlock VDI %s: %s", s.describe(state.VDI), remote.Text(err))
		}
		return nil
	}
	var failure error
	for _, n := range holders(state.Lock) {
		if err := s.Release(ctx, state.VDI, proto.LockShared, remote.Address(n)); err != nil {
			failure = failed(err, "Failed to unlock VDI %s at %v: %s", s.describe(state.VDI), n, remote.Text(err))
		}
	}
	return failure
}

// describe names the VDI that the command is about, with its number if that is
// known.
func (s *session) describe(id sheep.VDIID) string {
	var words []string
	if v := s.opts.snapshot; v.ID != 0 {
		words = append(words, fmt.Sprintf("snapid=%d", v.ID))
	} else if v.Tag != "" {
		words = append(words, "tag="+v.Tag)
	}
	if id != 0 {
		words = append(words, fmt.Sprintf("vid=%x", uint32(id)))
	}
	if len(words) == 0 {
		return s.name()
	}
	return fmt.Sprintf("%s (%s)", s.name(), strings.Join(words, ", "))
}
