package command

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/listing"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// A lockRow is one lock of a listing; its JSON form is fixed.
type lockRow struct {
	Name       string   `json:"name"`
	SnapshotID uint32   `json:"snapshot_id"`
	Tag        string   `json:"tag"`
	ID         string   `json:"vdi_id"`
	Shared     bool     `json:"shared"`
	Owners     []string `json:"owners"` // host:port

	Holders []holderRow `json:"holders"` // the owners with their clients

	text string
	flag string
}

// A holderRow is one holder of a lock.
type holderRow struct {
	Node   string     `json:"node"`            // host:port of the gateway
	Client string     `json:"client"`          // kind and address; empty if not known
	Since  *time.Time `json:"since,omitempty"` // RFC 3339
	Bound  bool       `json:"ends_with_client"`

	// Of an attachment.
	Holder string `json:"holder,omitzero"` // the word that vdi detach takes
	State  string `json:"state,omitzero"`
}

// newHolder returns the row of one of the nodes that have a lock. Status may be nil.
func newHolder(n sheep.Node, status *report.VDIStatus) holderRow {
	row := holderRow{Node: n.String()}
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
			row.Since = new(time.Unix(0, h.Since).UTC().Truncate(time.Second))
		}
	}
	return row
}

// attachmentRow returns the row of an attached client.
func attachmentRow(a sheep.Attachment) holderRow {
	h := listing.ClientHolder(a)
	return holderRow{
		Node: h.Node, Client: sheep.Client{Kind: h.Kind, Addr: h.Machine.String()}.String(), Since: &h.Since,
		Bound: h.Kind != sheep.KindNative, Holder: h.Holder, State: h.State,
	}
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
	return join(words...)
}

func nodeText(n sheep.Node) string {
	family := "IPv6"
	if n.Addr.Addr().Is4() {
		family = "IPv4"
	}
	return fmt.Sprintf("%s ip:%v port:%d", family, n.Addr.Addr(), n.Addr.Port())
}

// vdiLockList lists the VDIs that are locked. With -v and --json it adds the attachments,
// also those of a cluster without locks.
func vdiLockList(ctx context.Context, s *session) error {
	rows, err := s.locks(ctx)
	if err != nil {
		return err
	}
	if s.opts.json {
		return s.writeJSON(rows)
	}
	if s.opts.verbose {
		s.printHolders(rows)
		return nil
	}
	s.print("  Name         Id  VDI id  Tag            Owner node(s)\n")
	for _, r := range rows {
		s.print("%s %-8s  %5d  %6s  %-13s  %s\n", r.flag, r.Name, r.SnapshotID, r.ID, r.Tag, r.text)
	}
	return nil
}

// printHolders prints a line for each holder, with its client and the time of locking.
func (s *session) printHolders(rows []lockRow) {
	s.print("  Name         Id  VDI id  Tag            Node                  Since                Client\n")
	for _, r := range rows {
		for _, h := range r.Holders {
			since := "-"
			if h.Since != nil {
				since = h.Since.In(s.app.env.Location).Format(time.DateTime)
			}
			client := dash(cmp.Or(h.Holder, h.Client))
			if h.State == string(sheep.Away) {
				client += " (away)"
			}
			s.print("%s %-8s  %5d  %6s  %-13s  %-20s  %-19s  %s\n", r.flag, r.Name, r.SnapshotID, r.ID, r.Tag, h.Node, since, client)
		}
	}
}

// locks returns a row for each VDI that is in use.
func (s *session) locks(ctx context.Context) ([]lockRow, error) {
	states, err := s.States(ctx)
	if err != nil {
		return nil, failed(err, "Failed to get VDI state")
	}
	var details lockDetails
	if s.opts.verbose || s.opts.json { // the plain table needs no report
		if details, err = s.lockDetails(ctx); err != nil {
			return nil, err
		}
	}
	rows := []lockRow{}
	for _, state := range states {
		if !locked(state) && len(details.clients[state.VDI]) == 0 {
			continue
		}
		h, err := s.Header(ctx, state.VDI)
		if err != nil {
			s.warn("Failed to read object %v %s", sheep.InodeObject(state.VDI), remote.Text(err))
			continue
		}
		v := listing.NewVDI(remote.Listed{VDI: state.VDI, Header: h})
		row := lockRow{
			Name: h.Name, SnapshotID: v.SnapshotID, Tag: h.Tag, ID: v.ID, Holders: details.holders(state),
			Shared: state.Lock.State != sheep.Exclusive, text: ownerText(state.Lock), flag: v.Flag(),
		}
		for _, h := range row.Holders {
			if !slices.Contains(row.Owners, h.Node) {
				row.Owners = append(row.Owners, h.Node)
			}
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// lockDetails is what our daemons know beyond C's list of locks.
type lockDetails struct {
	status  map[sheep.VDIID]*report.VDIStatus
	clients map[sheep.VDIID][]sheep.Attachment
}

func (s *session) lockDetails(ctx context.Context) (lockDetails, error) {
	d := lockDetails{make(map[sheep.VDIID]*report.VDIStatus), make(map[sheep.VDIID][]sheep.Attachment)}
	list, err := remote.Report[report.VDIs](ctx, s.Cluster, "")
	if err != nil && s.opts.verbose {
		return d, requestFailed(err)
	}
	for i, v := range list.VDIs {
		d.status[v.VDI] = &list.VDIs[i]
	}
	all, err := s.attachments(ctx)
	if err != nil {
		return d, requestFailed(err)
	}
	for name, access := range all {
		id, err := s.Lookup(ctx, name, remote.Version{})
		if missing(err) {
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
func (d lockDetails) holders(state proto.VDIState) (rows []holderRow) {
	clients := d.clients[state.VDI]
	for _, n := range holders(state.Lock) {
		if !slices.ContainsFunc(clients, func(a sheep.Attachment) bool { return a.Gateway == n.Addr }) {
			rows = append(rows, newHolder(n, d.status[state.VDI]))
		}
	}
	for i, a := range clients {
		row := attachmentRow(a)
		if i == 0 && state.Lock.State == sheep.Exclusive { // the lock stands for it, and knows its address
			row.Client = cmp.Or(newHolder(state.Lock.Owner, d.status[state.VDI]).Client, row.Client)
		}
		rows = append(rows, row)
	}
	return rows
}
