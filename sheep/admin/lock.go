package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// lockPoll is how often lock tries again while another command has the VDI.
const lockPoll = 100 * time.Millisecond

// lock locks a VDI for a private session, if the cluster uses locks. The function release
// frees all locks of the session, not only this one.
//
// lock waits for another command, because that will end. It fails if a client has the
// VDI, unless take is set: then it breaks any lock.
func (s *session) lock(ctx context.Context, name string, v remote.Version, take bool) (release func(), err error) {
	for {
		err := s.rc.Lock(ctx, name, v)
		switch {
		case err == nil:
			return func() { _ = s.rc.UnlockAll(context.WithoutCancel(ctx)) }, nil // else it ends with the connection
		case remote.Result(err) != proto.ResultVDILocked:
			return nil, openFailed(name, v, err)
		}
		state, err := s.lockState(ctx, name, v)
		if err != nil {
			return nil, err
		}
		status, err := s.rc.Status(ctx, state.VDI)
		switch {
		case remote.Result(err) == proto.ResultInvalid && !locked(state):
			return func() {}, nil // a daemon of C, which does not know such locks
		case locked(state) && take:
			if err := s.unlock(ctx, name, v, state); err != nil {
				return nil, err
			}
			continue
		case locked(state) && (s.cfg.NoWait || len(status.Holders) == 0 || status.Holders[0].Client.Kind != sheep.KindCommand):
			return nil, s.inUse(ctx, name, v, state, status)
		}
		if err := s.cfg.Pause(ctx, lockPoll); err != nil {
			return nil, err
		}
	}
}

// lockState returns the state of a VDI with its lock.
func (s *session) lockState(ctx context.Context, name string, v remote.Version) (proto.VDIState, error) {
	id, err := s.rc.Lookup(ctx, name, v)
	if err != nil {
		return proto.VDIState{}, openFailed(name, v, err)
	}
	states, err := s.rc.States(ctx)
	if err != nil {
		return proto.VDIState{}, failed(err, "Failed to get VDI state")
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
			who += " since " + time.Unix(0, h.Since).In(s.cfg.Location).Format(time.DateTime)
		}
	}
	return refuse(InUse, "%s: %s, %s; close it there, or take it away with 'dog vdi lock unlock %s'",
		name, proto.ResultVDILocked, who, name)
}

// attachedBy returns the error for a volume that clients have, with a line for each.
func (s *session) attachedBy(name string, clients []sheep.Attachment) error {
	var lines []string
	for _, a := range clients {
		lines = append(lines, fmt.Sprintf("%s: %s, by %v through %v since %s; close it there, or take it away with 'dog vdi detach %[1]s %[3]v'",
			name, proto.ResultVDILocked, a.Client, a.Gateway, a.Since.In(s.cfg.Location).Format(time.DateTime)))
	}
	return &Error{Code: InUse, Message: lines[0], Notes: lines[1:]}
}

// unlock breaks the lock of a VDI. If attachments stand for the lock, it detaches their clients.
func (s *session) unlock(ctx context.Context, name string, v remote.Version, state proto.VDIState) error {
	clients, err := s.clientsOf(ctx, name, v)
	if err != nil {
		return err
	}
	if len(clients) == 0 || state.Lock.State == sheep.Shared {
		return s.release(ctx, Ref{name, v.ID, v.Tag}, state)
	}
	return s.detach(ctx, name, clients)
}

// detach puts clients on the blocklist of a disk, and says so.
func (s *session) detach(ctx context.Context, name string, clients []sheep.Attachment) error {
	for _, a := range clients {
		client, say := a.Client.String(), s.warn
		switch err := s.rc.SetAccess(ctx, name, sheep.OrderDetach, client); {
		case errors.Is(err, sheep.ErrInvalid):
			continue // it has closed the disk meanwhile
		case err != nil:
			return failed(err, "Failed to detach %s from %s", client, name)
		case a.Client.Kind == sheep.KindNative:
			say = s.hint // C's dog is silent, and a native client that opens the disk anew is admitted
		}
		say("%s", FenceAdvice(name, client))
	}
	return nil
}

// release releases the lock. For a shared lock it asks every holder, because a daemon
// releases only its own share.
func (s *session) release(ctx context.Context, ref Ref, state proto.VDIState) error {
	if state.Lock.State == sheep.Exclusive {
		if err := s.rc.Release(ctx, state.VDI, proto.LockNormal, ""); err != nil {
			return failed(err, "Failed to unlock VDI %s", ref.describe(state.VDI))
		}
		return nil
	}
	var failure error
	for _, n := range holders(state.Lock) {
		if err := s.rc.Release(ctx, state.VDI, proto.LockShared, remote.Address(n)); err != nil {
			failure = failed(err, "Failed to unlock VDI %s at %v", ref.describe(state.VDI), n)
		}
	}
	return failure
}

// attachments returns who has the disks. It is for commands that C's dog has, too. A daemon
// that knows no attachments has none, nor has a cluster without a format.
func (s *session) attachments(ctx context.Context) (report.Attachments, error) {
	all, err := s.rc.Attachments(ctx)
	if errors.Is(err, sheep.ErrNotSupported) || errors.Is(err, sheep.ErrWaitForFormat) {
		return nil, nil
	}
	return all, err
}

// clientsOf returns the clients that have one version of a disk. A snapshot has none.
func (s *session) clientsOf(ctx context.Context, name string, v remote.Version) ([]sheep.Attachment, error) {
	if !v.Working() {
		return nil, nil
	}
	all, err := s.attachments(ctx)
	if err != nil {
		return nil, openFailed(name, v, err)
	}
	return attached(all[name]), nil
}

// attached returns the attachments whose clients have the disk.
func attached(a sheep.DiskAccess) []sheep.Attachment {
	return slices.DeleteFunc(slices.Clone(a.Attachments), func(a sheep.Attachment) bool { return !a.State.Holds() })
}

// locked reports whether somebody holds the lock.
func locked(state proto.VDIState) bool {
	return state.Lock.State == sheep.Exclusive || state.Lock.State == sheep.Shared
}

// holders returns the nodes that hold a lock.
func holders(l sheep.Lock) []sheep.Node {
	if l.State == sheep.Exclusive {
		return []sheep.Node{l.Owner}
	}
	var nodes []sheep.Node
	for _, p := range l.Participants {
		nodes = append(nodes, p.Node)
	}
	return nodes
}

// ownerText formats the holders of a lock as C's dog does.
func ownerText(l sheep.Lock) string {
	if l.State == sheep.Exclusive {
		return nodeText(l.Owner)
	}
	var words []string
	for _, p := range l.Participants {
		state := map[sheep.ShareState]string{
			sheep.ShareModified: "(modified)", sheep.ShareShared: "(shared)", sheep.ShareInvalidated: "(invalidated)",
		}[p.State]
		words = append(words, nodeText(p.Node)+state)
	}
	return strings.Join(words, " ")
}

func nodeText(n sheep.Node) string {
	family := "IPv6"
	if n.Addr.Addr().Is4() {
		family = "IPv4"
	}
	return fmt.Sprintf("%s ip:%v port:%d", family, n.Addr.Addr(), n.Addr.Port())
}

// FenceAdvice says that a holder is on the blocklist of a volume, and how to undo that.
func FenceAdvice(name, holder string) string {
	return fmt.Sprintf("%[2]s cannot change %[1]s any more; 'dog vdi blocklist clear %[1]s %[2]s' admits it again.", name, holder)
}

// describe names r in a message, with its number if that is known.
func (r Ref) describe(id sheep.VDIID) string {
	var words []string
	if r.SnapshotID != 0 {
		words = append(words, fmt.Sprintf("snapid=%d", r.SnapshotID))
	} else if r.Tag != "" {
		words = append(words, "tag="+r.Tag)
	}
	if id != 0 {
		words = append(words, fmt.Sprintf("vid=%x", uint32(id)))
	}
	if len(words) == 0 {
		return r.Name
	}
	return fmt.Sprintf("%s (%s)", r.Name, strings.Join(words, ", "))
}
