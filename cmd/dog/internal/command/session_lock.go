package command

import (
	"context"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// lockPoll is how often lock tries again while another command has the VDI.
const lockPoll = 100 * time.Millisecond

// lock locks a VDI for this command, if the cluster uses locks. The function release
// frees all locks of the session, not only this one.
//
// lock waits for another command, because that will end. It fails if a client has the
// VDI, unless take is set: then it breaks any lock. If the VDI does not exist, the error
// satisfies missing.
func (s *session) lock(ctx context.Context, name string, v remote.Version, take bool) (release func(), err error) {
	for {
		err := s.Lock(ctx, name, v)
		switch {
		case err == nil:
			return func() { _ = s.UnlockAll(context.WithoutCancel(ctx)) }, nil // else it ends with the connection
		case missing(err):
			return nil, err
		case remote.Result(err) != proto.ResultVDILocked:
			return nil, openFailed(name, v, err)
		}
		state, err := s.lockState(ctx, name, v)
		if err != nil {
			return nil, err
		}
		status, err := s.Status(ctx, state.VDI)
		switch {
		case remote.Result(err) == proto.ResultInvalid && !locked(state):
			return func() {}, nil // a daemon of C, which does not know such locks
		case locked(state) && take:
			if err := s.unlock(ctx, name, v, state); err != nil {
				return nil, err
			}
			continue
		case locked(state) && (len(status.Holders) == 0 || status.Holders[0].Client.Kind != sheep.KindCommand):
			return nil, s.inUse(ctx, name, v, state, status)
		}
		if err := s.app.env.Pause(ctx, lockPoll); err != nil {
			return nil, err
		}
	}
}

// lockState returns the state of a VDI with its lock.
func (s *session) lockState(ctx context.Context, name string, v remote.Version) (proto.VDIState, error) {
	id, err := s.Lookup(ctx, name, v)
	if err != nil {
		return proto.VDIState{}, err
	}
	states, err := s.States(ctx)
	if err != nil {
		return proto.VDIState{}, failed(err, "Failed to get VDI state: %s", remote.Text(err))
	}
	for _, state := range states {
		if state.VDI == id {
			return state, nil
		}
	}
	return proto.VDIState{VDI: id}, nil
}

// inUse returns the failure for a VDI that a client has open. It names the client if
// the daemon knows it.
func (s *session) inUse(ctx context.Context, name string, v remote.Version, state proto.VDIState, status report.VDIStatus) error {
	clients, err := s.clientsOf(ctx, name, v)
	if err != nil {
		return err
	}
	if len(clients) > 0 {
		return s.attachedBy(name, clients)
	}
	who := ownerText(state.Lock)
	if len(status.Holders) > 0 {
		h := status.Holders[0]
		if who = "by a client of " + h.Node.String(); h.Client != (sheep.Client{}) {
			who = "by " + h.Client.String() + " through " + h.Node.String()
		}
		if h.Since != 0 {
			who += " since " + time.Unix(0, h.Since).In(s.app.env.Location).Format(time.DateTime)
		}
	}
	return fail(ExitFailure, "%s: %s, %s; close it there, or take it away with '%s vdi lock unlock %s'",
		name, proto.ResultVDILocked, who, s.app.env.Program, name)
}

// attachedBy returns the failure for a disk that clients have, with a line for each.
func (s *session) attachedBy(name string, clients []sheep.Attachment) error {
	f := quiet(ExitFailure)
	for _, a := range clients {
		client := a.Client.String()
		f.and("%s: %s, by %s through %v since %s; close it there, or take it away with %s",
			name, proto.ResultVDILocked, client, a.Gateway, a.Since.In(s.app.env.Location).Format(time.DateTime), s.commandLine("vdi detach", name, client))
	}
	return f
}
