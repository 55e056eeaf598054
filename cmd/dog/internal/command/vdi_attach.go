package command

import (
	"context"
	"errors"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/listing"
	"sheepdog/sheep/rpc/proto"
)

// vdiAttach allows a disk to a machine. Machines that are not allowed may not open it then.
func vdiAttach(ctx context.Context, s *session) error {
	machine, err := s.machine(ctx, s.args[1])
	if err != nil {
		return err
	}
	if _, err := s.access(ctx); err != nil {
		return err
	}
	switch err := s.SetAccess(ctx, s.name(), sheep.OrderAllow, machine); {
	case errors.Is(err, sheep.ErrInvalid):
		return fail(ExitFailure, "%s has too many allowed and blocked machines: see %s", s.name(), s.commandLine("vdi blocklist list", s.name()))
	case err != nil:
		return s.accessFailed(err)
	}
	a, err := s.access(ctx)
	if err != nil {
		return err
	}
	s.printAllowed(a)
	return nil
}

// printAllowed says which machines may open the disk.
func (s *session) printAllowed(a sheep.DiskAccess) {
	if machines := allowed(a); len(machines) > 0 {
		s.print("Only these machines may open %s: %s\n", s.name(), strings.Join(machines, ", "))
	} else {
		s.print("Every machine that is not on the blocklist may open %s.\n", s.name())
	}
}

// allowed returns the addresses of the allowed machines.
func allowed(a sheep.DiskAccess) []string {
	return listing.Attachments("", sheep.DiskAccess{Machines: a.Machines}).Words()
}

// vdiDetach ends the attachment of a client, or those of a machine, and puts that holder on
// the blocklist.
func vdiDetach(ctx context.Context, s *session) error {
	holder, err := s.holder(ctx, s.args[1])
	if err != nil {
		return err
	}
	before, err := s.access(ctx)
	if err != nil {
		return err
	}
	clients := listing.Attachments(s.name(), sheep.DiskAccess{Attachments: before.Attachments})
	switch err := s.SetAccess(ctx, s.name(), sheep.OrderDetach, holder); {
	case errors.Is(err, sheep.ErrInvalid):
		return fail(ExitFailure, "Cannot detach %s from %s, whose clients are: %s", holder, s.name(), holderText(clients))
	case err != nil:
		return s.accessFailed(err)
	}
	s.printDetached(holder, clients)
	after, err := s.access(ctx)
	if err == nil && len(allowed(after)) != len(allowed(before)) {
		s.printAllowed(after)
	}
	return err
}

// printDetached says what a detach has done to the clients that the disk had before. A holder
// without a client is a fence in advance, a repeated command, or a mistake.
func (s *session) printDetached(holder string, clients listing.Access) {
	named := slices.DeleteFunc(slices.Clone(clients.Holders), func(h listing.Holder) bool { return !h.Is(holder) })
	if len(named) == 0 {
		s.print("%s is on the blocklist of %s; %s admits it again.\n", holder, s.name(), s.commandLine("vdi blocklist clear", s.name(), holder))
		if len(clients.Holders) > 0 {
			s.warn("No client was detached. These still have %s: %s", s.name(), holderText(clients))
		}
		return
	}
	for _, h := range named {
		s.print("Detached %s from %s.\n", h.Holder, s.name())
	}
	s.print("%s\n", s.fenced(s.name(), holder))
}

// vdiShare shows or sets whether several clients may write a disk at once.
func vdiShare(ctx context.Context, s *session) error {
	order, ok := map[string]sheep.AccessOrder{"": 0, "on": sheep.OrderShare, "off": sheep.OrderUnshare}[s.arg(1)]
	if !ok {
		return badUsage("Please say 'on' or 'off', not '%s'", s.args[1])
	}
	a, err := s.access(ctx)
	if err != nil {
		return err
	}
	if order != 0 {
		switch err := s.SetAccess(ctx, s.name(), order, ""); {
		case errors.Is(err, sheep.ErrVDILocked):
			why := map[string]string{"on": "its client would miss the writes of others", "off": "several clients have it"}[s.args[1]]
			return fail(ExitFailure, "Cannot turn the sharing of %s %s, because %s: see %s", s.name(), s.args[1], why, s.commandLine("vdi attachments", s.name()))
		case err != nil:
			return s.accessFailed(err)
		}
		a.Shared = order == sheep.OrderShare
	}
	info, err := s.Info(ctx, "")
	switch {
	case err != nil:
		return requestFailed(err)
	case info.Flags&proto.ClusterLock == 0:
		s.print("Sharing of %s: on, as of every disk while the cluster's locks are off\n", s.name())
	case a.Shared:
		s.print("Sharing of %s: on\n", s.name())
	default:
		s.print("Sharing of %s: off\n", s.name())
	}
	return nil
}
