package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// A Lock describes a volume or a snapshot that is in use.
type Lock struct {
	Ref
	ID      ID           `json:"vdi_id"`
	Shared  bool         `json:"shared"`
	Owners  []string     `json:"owners"`  // host:port
	Holders []LockHolder `json:"holders"` // the owners with their clients

	Kind    Kind   `json:"-"`
	Summary string `json:"-"` // the owners as C's dog prints them; empty if there are only attachments
}

// A LockHolder is one holder of a lock.
type LockHolder struct {
	Node   string    `json:"node"`   // host:port of the gateway
	Client string    `json:"client"` // kind and address; empty if not known
	Since  time.Time `json:"since,omitzero"`
	Bound  bool      `json:"ends_with_client"`

	// Of an attachment.
	Holder string `json:"holder,omitzero"` // the word that Detach takes
	State  string `json:"state,omitzero"`
}

// A LocksRequest selects locks. Its zero value selects all.
type LocksRequest struct {
	Only    Ref
	Clients bool // add the clients and the attachments, if the nodes tell them
}

// Locks lists the volumes and snapshots that are locked.
func (s Attachments) Locks(ctx context.Context, r LocksRequest) (_ []Lock, err error) {
	var only sheep.VDIID
	if r.Only != (Ref{}) {
		if only, err = s.lookup(ctx, r.Only); err != nil {
			return nil, err
		}
	}
	states, err := s.rc.States(ctx)
	if err != nil {
		return nil, statesFailed(err)
	}
	var details lockDetails
	if r.Clients {
		if details, err = s.lockDetails(ctx); err != nil {
			return nil, err
		}
	}
	list := []Lock{}
	for _, state := range states {
		if only != 0 && state.VDI != only || !locked(state) && len(details.clients[state.VDI]) == 0 {
			continue
		}
		if h, err := s.header(ctx, state.VDI); err != nil {
			s.warn("%v", err)
		} else {
			list = append(list, details.lock(newVolume(h), state))
		}
	}
	return list, nil
}

func statesFailed(err error) error {
	return Refuse(CodeOf(err), "Failed to get VDI state").because(err)
}

func (s Attachments) lockDetails(ctx context.Context) (lockDetails, error) {
	d := lockDetails{make(map[sheep.VDIID]*report.VDIStatus), make(map[sheep.VDIID][]sheep.Attachment)}
	list, _ := remote.Report[report.VDIs](ctx, s.rc, "") // C's daemons have none
	for i, v := range list.VDIs {
		d.status[v.VDI] = &list.VDIs[i]
	}
	all, err := s.attachments(ctx)
	if err != nil {
		return d, requestFailed(err)
	}
	for name, access := range all {
		id, err := s.rc.Lookup(ctx, name, remote.Version{})
		if notFound(err) {
			continue // deleted meanwhile
		}
		if err != nil {
			return d, openFailed(name, remote.Version{}, err)
		}
		d.clients[id] = attached(access)
	}
	return d, nil
}

// holders returns the nodes that have the lock of a VDI, with their clients, and then the
// other attached clients.
func (d lockDetails) holders(state proto.VDIState) (rows []LockHolder) {
	clients := d.clients[state.VDI]
	for _, n := range holders(state.Lock) {
		if !slices.ContainsFunc(clients, func(a sheep.Attachment) bool { return a.Gateway == n.Addr }) {
			rows = append(rows, newHolder(n, d.status[state.VDI]))
		}
	}
	for i, a := range clients {
		row := LockHolder{
			Node: sheep.FormatAddr(a.Gateway), Client: sheep.Client{Kind: a.Client.Kind, Addr: a.Client.Machine.String()}.String(),
			Since: Stamp(a.Since), Bound: a.Client.Kind != sheep.KindNative, Holder: a.Client.String(), State: string(a.State),
		}
		if i == 0 && state.Lock.State == sheep.Exclusive { // the lock stands for it, and knows its address
			row.Client = cmp.Or(newHolder(state.Lock.Owner, d.status[state.VDI]).Client, row.Client)
		}
		rows = append(rows, row)
	}
	return rows
}

// lockDetails is what our daemons know beyond C's list of locks.
type lockDetails struct {
	status  map[sheep.VDIID]*report.VDIStatus
	clients map[sheep.VDIID][]sheep.Attachment
}

func (d lockDetails) lock(v Volume, state proto.VDIState) Lock {
	l := Lock{Ref: v.Ref, ID: v.ID, Kind: v.Kind, Shared: state.Lock.State != sheep.Exclusive, Holders: d.holders(state), Summary: ownerText(state.Lock)}
	for _, h := range l.Holders {
		if !slices.Contains(l.Owners, h.Node) {
			l.Owners = append(l.Owners, h.Node)
		}
	}
	return l
}

// newHolder returns the row of one of the nodes that have a lock. Status may be nil.
func newHolder(n sheep.Node, status *report.VDIStatus) LockHolder {
	row := LockHolder{Node: n.String()}
	if status == nil {
		return row
	}
	for _, h := range status.Holders {
		if h.Node != n.Addr {
			continue
		}
		if row.Bound = status.Bound; h.Client != (sheep.Client{}) {
			row.Client = h.Client.String()
		}
		if h.Since != 0 {
			row.Since = Stamp(time.Unix(0, h.Since))
		}
	}
	return row
}

// Unlock breaks the lock of a volume or a snapshot, and puts its clients on the blocklist. It fails
// if there is no lock.
func (s Attachments) Unlock(ctx context.Context, ref Ref) error {
	if err := ref.check(); err != nil {
		return err
	}
	id, err := s.rc.Lookup(ctx, ref.Name, ref.version())
	if err != nil {
		return failed(err, "Failed to find VDI %s", ref.describe(0))
	}
	states, err := s.rc.States(ctx)
	if err != nil {
		return statesFailed(err)
	}
	for _, state := range states {
		if state.VDI == id && locked(state) {
			return s.unlock(ctx, ref.Name, ref.version(), state)
		}
	}
	return Refuse(Failed, "VDI %s is not locked", ref.describe(id))
}

// A Use says where a volume is in use.
type Use struct {
	Name      string           `json:"name"`
	Size      uint64           `json:"size"`
	Allocated uint64           `json:"allocated"`
	Shared    uint64           `json:"shared"`
	Running   bool             `json:"running"`
	Nodes     []netip.AddrPort `json:"nodes"` // that have its lock or serve its clients
	Clients   Holders          `json:"clients"`
}

// Uses lists a volume, or with an empty name all volumes, with the nodes at which they are in use.
// C's daemons know that only from the locks.
func (s Attachments) Uses(ctx context.Context, name string) ([]Use, error) {
	list, err := Volumes(s).List(ctx, ListRequest{Name: name, NoSnapshots: true, Space: true})
	for _, e := range list.Unreadable {
		s.warn("%v", e)
	}
	uses := []Use{}
	if err != nil || len(list.Volumes) == 0 {
		return uses, err
	}
	states, err := s.rc.States(ctx)
	if err != nil {
		return nil, statesFailed(err)
	}
	access, err := s.attachments(ctx)
	if err != nil {
		return nil, requestFailed(err)
	}
	lockers := make(map[ID][]sheep.Node)
	for _, state := range states {
		if locked(state) {
			lockers[ID(state.VDI)] = holders(state.Lock)
		}
	}
	for _, v := range list.Volumes {
		uses = append(uses, newUse(v, lockers[v.ID], attached(access[v.Name])))
	}
	return uses, nil
}

func newUse(v Volume, lockers []sheep.Node, clients []sheep.Attachment) Use {
	at := []netip.AddrPort{}
	for _, n := range lockers {
		at = append(at, n.Addr)
	}
	for _, a := range clients {
		if !slices.Contains(at, a.Gateway) {
			at = append(at, a.Gateway)
		}
	}
	return Use{v.Name, v.Size, v.Used, v.Shared, len(at) > 0, at, clientHolders(clients, false)}
}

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
		case errors.Is(err, sheep.ErrProtected):
			return nil, failed(err, "Cannot change %s", name)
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
		case err == nil && len(status.Holders) == 0: // the holder has just left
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
	return Refuse(InUse, "%s: %s, %s; close it there, or take it away with 'dog vdi lock unlock %s'",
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
