package admin

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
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
	return refuse(CodeOf(err), "Failed to get VDI state").because(err)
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
			Since: stamp(a.Since), Bound: a.Client.Kind != sheep.KindNative, Holder: a.Client.String(), State: string(a.State),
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
			row.Since = stamp(time.Unix(0, h.Since))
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
	return refuse(Failed, "VDI %s is not locked", ref.describe(id))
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
