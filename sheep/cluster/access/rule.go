package access

import (
	"errors"
	"net/netip"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// ErrUnclaimed says that a connection has to claim the disk before it may change it.
var ErrUnclaimed = errors.New("the connection has not claimed the volume")

// A Writer is a connection of a client, as the log judges it.
type Writer struct {
	Client  sheep.Initiator
	Addr    string // of the connection, for people
	Session uint64 // from NewSession; the same for the connections that are siblings

	// Birth is a log index that the gateway had applied before the client could send a change.
	Birth uint64
}

// Anonymous reports whether w writes without an attachment unless its client has sent LOCK_VDI.
func (w *Writer) Anonymous() bool { return w.Client.Kind == sheep.KindNative }

// A group is a set of connections that may change a disk side by side.
type group struct {
	gateway sheep.Incarnation
	session uint64 // 0 for all connections of the client at that gateway
}

// groupAt returns the group of w. A client with a token uses one connection at a time.
func (w *Writer) groupAt(gateway sheep.Incarnation) group {
	if w.Client.Token != 0 {
		return group{gateway, w.Session}
	}
	return group{gateway: gateway}
}

// ended is the state of a record that only orders its client's connections.
const ended sheep.AttachmentState = ""

// A record is what the log knows of one client of a disk. Its numbers are log indexes.
type record struct {
	client  sheep.Initiator
	addr    string // Writer.Addr of the last claim
	state   sheep.AttachmentState
	since   int64             // nanoseconds since 1970; see sheep.Attachment
	gateway sheep.Node        // the last one that has seen the client
	life    sheep.Incarnation // of gateway; 0 unless the state is attached
	opens   uint32            // LOCK_VDI requests of a native client that it has not released

	group   group  // of the last claim
	claimed uint64 // the last claim
	foreign uint64 // the last claim of another group than that
	evicted uint64 // the client last came on the blocklist
	left    uint64 // the client last went away

	told    uint64 // write losses up to here are not the client's, or it has heard of them
	flushed bool   // the client is away, and has left no unflushed write
}

// overtaken reports whether a connection of group g may be one that its client has given up.
func (r *record) overtaken(g group, birth uint64) bool {
	if g == r.group {
		return birth < r.foreign
	}
	return birth < r.claimed
}

func (r *record) attachment() sheep.Attachment {
	return sheep.Attachment{Client: r.client, State: r.state, Gateway: r.gateway.Addr, Since: codec.UnixTime(r.since)}
}

// lock returns the attachment as the wire protocol shows it.
func (r *record) lock() sheep.Lock {
	l := sheep.Lock{State: sheep.Exclusive, Owner: r.gateway}
	l.Holder = sheep.Holder{Client: sheep.Client{Kind: r.client.Kind, Addr: r.addr}, Since: codec.UnixTime(r.since)}
	if r.client.Kind != sheep.KindNative {
		l.Life = r.group.gateway
	}
	return l
}

// A diskRecords holds the clients of one disk. Snapshots and rollbacks do not move it, and
// identity.go has what a deletion and a rename do.
type diskRecords struct {
	shared   bool
	readOnly bool // the disk then has no holders
	machines []sheep.MachineRule
	records  []*record // the one with the latest claim first
	floor    uint64    // the latest claim among the records that were dropped
	lost     uint64    // the latest write loss

	former  sheep.DiskID // of the volume that has lost its head last, or 0
	limit   sheep.Limit  // only in the row of a deleted volume
	retired uint64       // the same; orders these rows
}

// Bounds of the records of one disk.
const (
	maxHolders  = 256
	maxBlocked  = 128
	maxEnded    = 16
	maxMachines = 256
)

// A Gate is a gateway that asks for a verdict or a change, and the terms of the cluster.
type Gate struct {
	Life  sheep.Incarnation
	Node  sheep.Node
	Quiet bool // the gateway serves clients no more
	Locks bool // the cluster lets one client at a time have a disk

	// Targets says that iSCSI targets share the lock of the disk. Only Claim reads it.
	Targets bool

	// Internal says that the disk has the label sheep.Internal, and so is read-only for clients.
	Internal bool
}

// find returns the record of w's client, or nil. An identity without a process may match
// several records. The blocklist then counts before a mere likeness to a holder.
func (d *diskRecords) find(w *Writer, at Gate) (best *record) {
	most := -1
	for _, r := range d.records {
		if !r.client.Is(w.Client) {
			continue
		}
		rank := 0
		switch {
		case r.state == sheep.Attached && r.group == w.groupAt(at.Life) && !r.client.Resembles(w.Client):
			return r
		case r.state == ended:
		case r.client == w.Client && r.gateway.Addr == at.Node.Addr:
			rank = 4
		case r.client == w.Client:
			rank = 3
		case r.state.Blocked():
			rank = 2
		default:
			rank = 1
		}
		if rank > most {
			best, most = r, rank
		}
	}
	return best
}

// holds reports whether w's client has the disk by r, which is the result of find.
//
// A client that only resembles the holder may be a second program of its machine. So it is a rival,
// unless it has come to the gateway that the holder has lost, as a client that redials does.
func (d *diskRecords) holds(r *record, w *Writer, at Gate) bool {
	if r == nil || !r.state.Holds() {
		return false
	}
	redials := r.state == sheep.Away && r.gateway.Addr == at.Node.Addr
	return !r.client.Resembles(w.Client) || redials || d.shared || !at.Locks
}

// judge returns nil if w may change the disk now. claimed says that the log has granted a claim
// of w itself. The error is ErrUnclaimed, sheep.ErrOvertaken or a *Refusal. The record is that
// of w's client, or nil.
func (d *diskRecords) judge(w *Writer, at Gate, claimed bool) (*record, error) {
	r, g := d.find(w, at), w.groupAt(at.Life)
	if err := d.admits(w, r); err != nil {
		return r, err
	}
	holds := d.holds(r, w, at)
	switch {
	case d.readOnly || at.Internal:
		return r, &Refusal{Client: w.Client, Reason: ReadOnly}
	case r != nil && w.Birth < r.evicted:
		return r, &Refusal{Client: w.Client, Reason: Evicted}
	case !holds && w.Anonymous():
		return r, d.conflict(w, at)
	case r != nil && r.overtaken(g, w.Birth):
		return r, sheep.ErrOvertaken
	case r == nil && w.Birth < d.floor && w.Client.Process.PID == 0:
		return r, sheep.ErrOvertaken // its record may have been dropped
	case holds && r.group == g && r.life == at.Life && claimed:
		return r, nil
	case holds:
		return r, ErrUnclaimed
	}
	if err := d.conflict(w, at); err != nil {
		return r, err
	}
	return r, ErrUnclaimed
}

// admits returns a *Refusal if the blocklist or the allowed machines keep w out. r is the
// record of its client, or nil. A command of dog is an operator's, and runs on any machine.
func (d *diskRecords) admits(w *Writer, r *record) error {
	switch {
	case r != nil && r.state.Blocked():
		return &Refusal{Client: w.Client, Reason: Blocked, Other: r.attachment()}
	case r != nil && r.state.Holds(), w.Client.Kind == sheep.KindCommand, len(d.machines) == 0:
		return nil
	}
	var allowed []netip.Addr
	for _, m := range d.machines {
		switch {
		case m.Machine == w.Client.Machine && m.Allowed:
			return nil
		case m.Machine == w.Client.Machine:
			return &Refusal{Client: w.Client, Reason: MachineBlocked, Other: sheep.Attachment{Since: m.Since}}
		case m.Allowed:
			allowed = append(allowed, m.Machine)
		}
	}
	if len(allowed) == 0 {
		return nil
	}
	return &Refusal{Client: w.Client, Reason: Reserved, Allowed: allowed}
}

// rivals returns the holders that keep w from attaching. A command replaces or deletes the disk,
// so it shares the disk with nobody.
func (d *diskRecords) rivals(w *Writer, at Gate) (rivals []*record) {
	if !at.Locks {
		return nil
	}
	for _, r := range d.records {
		if r.state.Holds() && (!d.shared || w.Client.Kind == sheep.KindCommand || r.client.Kind == sheep.KindCommand) {
			rivals = append(rivals, r)
		}
	}
	return rivals
}

// conflict returns a *Refusal if w has rivals.
func (d *diskRecords) conflict(w *Writer, at Gate) error {
	return busy(w, d.rivals(w, at))
}

// busy returns the *Refusal for the rival that stands longest in the way, or nil.
func busy(w *Writer, rivals []*record) error {
	if len(rivals) == 0 {
		return nil
	}
	last := rivals[0]
	for _, r := range rivals {
		if r.state == sheep.Attached || last.state == sheep.Away && r.left > last.left {
			last = r
		}
	}
	return &Refusal{Client: w.Client, Reason: InUse, Other: last.attachment(), Left: last.left}
}

// holders returns the records of the clients that have the disk.
func (d *diskRecords) holders() []*record {
	return slices.DeleteFunc(slices.Clone(d.records), func(r *record) bool { return !r.state.Holds() })
}

// trim drops the oldest records beyond the bounds. A client with a token gets an answer to its
// claim before it sends a change, so its ended record orders nothing.
func (d *diskRecords) trim() {
	blocked, over := 0, 0
	d.records = slices.DeleteFunc(d.records, func(r *record) (drop bool) {
		switch {
		case r.state.Holds():
		case r.state.Blocked():
			blocked++
			drop = blocked > maxBlocked
		case r.client.Token != 0:
			return true
		default:
			over++
			drop = over > maxEnded
		}
		if drop {
			d.floor = max(d.floor, r.claimed, r.evicted)
		}
		return drop
	})
}

// access returns what operators see of the disk, and false if there is nothing to see.
func (d *diskRecords) access() (sheep.DiskAccess, bool) {
	a := sheep.DiskAccess{Shared: d.shared, ReadOnly: d.readOnly, Machines: slices.Clone(d.machines)}
	for _, r := range d.records {
		if r.state != ended {
			a.Attachments = append(a.Attachments, r.attachment())
		}
	}
	return a, a.Shared || a.ReadOnly || len(a.Machines) > 0 || len(a.Attachments) > 0
}

// MachineOf returns the address of the machine on which a client of gateway runs.
func MachineOf(c sheep.Client, gateway sheep.Node) netip.Addr {
	addr, err := netip.ParseAddrPort(c.Addr)
	if err != nil || addr.Addr().IsLoopback() {
		return gateway.Addr.Addr() // the client runs on the gateway's machine
	}
	return addr.Addr().Unmap().WithZone("")
}
