package admin

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/health"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// Nodes administers the daemons. A call that takes an address means the entry node by the zero one.
//
// A call that asks all nodes returns the answers that it has got, together with an error that has
// a line for each node that has failed.
type Nodes struct{ *session }

// Nodes returns the calls on the daemons.
func (c *Client) Nodes() Nodes { return Nodes{c.s} }

// A Node is a member of the cluster.
type Node struct {
	ID     int            `json:"id"` // its place in the list, which shifts when a node leaves
	Host   netip.Addr     `json:"host"`
	Port   uint16         `json:"port"`
	VNodes uint16         `json:"vnodes"` // 0 on a gateway, which stores nothing
	Zone   uint32         `json:"zone"`
	IOAddr netip.AddrPort `json:"io_address,omitzero"` // for the traffic between nodes

	Name     string      `json:"name,omitempty"`
	ZoneName string      `json:"zone_name,omitempty"`
	Class    sheep.Class `json:"class,omitempty"` // none until a volume asks for a class
}

// Addr returns the address of the node.
func (n Node) Addr() netip.AddrPort { return netip.AddrPortFrom(n.Host, n.Port) }

// String returns host:port, without brackets around an IPv6 address.
func (n Node) String() string { return sheep.FormatAddr(n.Addr()) }

// Label returns the node for a message: its address, after its name if it has one.
func (n Node) Label() string {
	return report.Names{Nodes: map[netip.AddrPort]string{n.Addr(): n.Name}}.Node(n.Addr())
}

func (n Node) dialAddr() string { return dialAddr(n.Addr()) }

// dialAddr returns the address for package remote, where the empty one is the entry node.
func dialAddr(addr netip.AddrPort) string {
	if !addr.IsValid() {
		return ""
	}
	return remote.Address(sheep.Node{Addr: addr})
}

func newNodes(nodes []sheep.Node) []Node {
	list := []Node{}
	for i, n := range nodes {
		list = append(list, Node{ID: i, Host: n.Addr.Addr(), Port: n.Addr.Port(), VNodes: n.VNodes, Zone: uint32(n.Zone), IOAddr: n.IOAddr, Class: n.Class})
	}
	return list
}

// List lists the members, by address and port.
func (s Nodes) List(ctx context.Context) ([]Node, error) { return s.nodes(ctx) }

func (s *session) nodes(ctx context.Context) ([]Node, error) {
	m, err := s.members(ctx)
	if err != nil {
		return []Node{}, err
	}
	nodes, names := newNodes(m.Nodes), remote.Names(ctx, s.rc)
	for i, n := range nodes {
		nodes[i].Name, nodes[i].ZoneName = names.Nodes[n.Addr()], names.Zones[sheep.ZoneID(n.Zone)]
	}
	return nodes, nil
}

// Named returns the address of the node with the name. The node may be absent.
func (s Nodes) Named(ctx context.Context, name string) (_ netip.AddrPort, ok bool) {
	return remote.Names(ctx, s.rc).Find(name)
}

func (s *session) members(ctx context.Context) (remote.Membership, error) {
	m, err := s.rc.Membership(ctx)
	if err != nil {
		return m, Refuse(CodeOf(err), "Failed to get node list").because(err)
	}
	return m, nil
}

// entryName returns the address of the entry node for messages.
func (s *session) entryName() string { return strings.NewReplacer("[", "", "]", "").Replace(s.entry) }

// askWidth is how many nodes a call asks at once.
const askWidth = 16

// askEach calls ask for all nodes in parallel, and returns the answers in their order. The error has
// a line for each node that has failed, and the code of the last.
func askEach[T any](nodes []Node, ask func(Node) (T, error)) ([]T, error) {
	type answer struct {
		value T
		err   error
	}
	values := []T{}
	var lines []string
	var last error
	for a := range remote.Ordered(slices.Values(nodes), askWidth, func(n Node) (a answer) {
		a.value, a.err = ask(n)
		return a
	}) {
		if a.err == nil {
			values = append(values, a.value)
		} else {
			lines, last = append(lines, a.err.Error()), a.err
		}
	}
	if last == nil {
		return values, nil
	}
	return values, &Error{CodeOf(last), lines[0], lines[1:], last}
}

// A Version says which build a node runs. Its fields are zero if the node does not tell.
type Version struct {
	Node
	Version      string `json:"version"`
	Level        uint8  `json:"level"`         // the highest feature level that the build understands
	ClusterLevel uint8  `json:"cluster_level"` // the level in use; 0 before the format
}

// versionTimeout bounds the wait for one node, so that a hung one does not hide the others.
const versionTimeout = 5 * time.Second

// Versions lists the members with their builds.
func (s Nodes) Versions(ctx context.Context) ([]Version, error) {
	nodes, err := s.nodes(ctx)
	if err != nil {
		return nil, err
	}
	return askEach(nodes, func(n Node) (Version, error) {
		ctx, cancel := context.WithTimeout(ctx, versionTimeout)
		defer cancel()
		v, _ := remote.Report[report.Version](ctx, s.rc, n.dialAddr()) // C's daemons have no reports
		return Version{n, v.Version, v.Level, v.ClusterLevel}, nil
	})
}

// A Space is the size and the use of a drive, a node or a cluster.
type Space struct {
	Size uint64 `json:"size"`
	Used uint64 `json:"used"`
	Free uint64 `json:"free"`
}

// Percent returns the used share, rounded down.
func (s Space) Percent() int { return health.Percent(s.Used, s.Size) }

// A NodeSpace says how full a node is.
type NodeSpace struct {
	ID   int        `json:"id"`
	Host netip.Addr `json:"host"`
	Port uint16     `json:"port"`
	Name string     `json:"name,omitempty"`
	Space
	Full string `json:"full,omitempty"` // "near full" or "full"

	load health.Load
}

// SpaceOf returns how full a node is.
func (s Nodes) SpaceOf(ctx context.Context, n Node) (NodeSpace, error) {
	size, free, err := s.rc.Space(ctx, sheep.Node{Addr: n.Addr()})
	if err != nil {
		return NodeSpace{}, requestFailed(err)
	}
	room, _ := remote.Report[report.Space](ctx, s.rc, n.dialAddr()) // C's daemons do not tell
	load := health.Load{Zone: sheep.ZoneID(n.Zone), Class: n.Class, Size: size, Writable: free - min(free, room.Reserve), Growth: room.Growth}
	return NodeSpace{n.ID, n.Host, n.Port, n.Name, Space{size, size - min(free, size), free}, room.Full(), load}, nil
}

// A Capacity says how full the cluster is.
type Capacity struct {
	Nodes []NodeSpace `json:"nodes"`
	Space
	Usable  uint64 `json:"usable"`       // for new data with the default redundancy
	Virtual uint64 `json:"virtual_size"` // of all volumes

	Outlook []health.Outlook `json:"outlook,omitempty"` // of all nodes, then of each class

	Summary string `json:"-"` // Usable in words; empty if it is not known
}

// Capacity is Space that also sums up the sizes of all volumes. If it cannot read some, it returns
// the rest together with the error.
func (s Nodes) Capacity(ctx context.Context) (Capacity, error) {
	c, err := s.Space(ctx)
	if err == nil {
		c.Virtual, err = s.virtualSize(ctx)
	}
	return c, err
}

// Space sums up the space of the nodes that answer. It leaves Virtual at 0.
func (s Nodes) Space(ctx context.Context) (c Capacity, _ error) {
	nodes, err := s.nodes(ctx)
	if err != nil {
		return c, err
	}
	c.Nodes, _ = askEach(nodes, func(n Node) (NodeSpace, error) {
		space, err := s.SpaceOf(ctx, n)
		if err != nil && CodeOf(err) != Unreachable {
			s.warn("Response's result: %s", Reason(err))
		}
		return space, err
	})
	if len(c.Nodes) == 0 {
		return c, Refuse(Unreachable, "Cannot get information from any nodes")
	}
	writable := make(map[int]uint64)
	var loads []health.Load
	for _, n := range c.Nodes {
		c.Space, writable[n.ID] = Space{c.Size + n.Size, c.Used + n.Used, c.Free + n.Free}, n.load.Writable
		if nodes[n.ID].VNodes > 0 {
			loads = append(loads, n.load)
		}
	}
	c.Outlook = health.Outlooks(loads)
	free := make(map[sheep.ZoneID]uint64)
	for _, n := range nodes {
		if n.VNodes > 0 {
			free[sheep.ZoneID(n.Zone)] += writable[n.ID]
		}
	}
	info, _ := s.rc.Info(ctx, "") // without it there is no policy
	if policy, err := sheep.PolicyFromWire(info.Copies, info.CopyPolicy); err == nil {
		room := health.RoomFor(policy, info.Flags, free)
		c.Usable, c.Summary = room.Bytes, health.Usable{room}.String()
	}
	return c, nil
}

// virtualSize returns the total size of the working VDIs in bytes. If some inodes are
// unreadable, it returns the partial sum and an error.
func (s Nodes) virtualSize(ctx context.Context) (sum uint64, _ error) {
	vdis, err := s.rc.VDIs(ctx, remote.Query{})
	if err != nil {
		return 0, failed(err, "The total virtual image size is not known")
	}
	unread := 0
	for v := range vdis {
		if v.Err != nil {
			s.warn("Failed to read object %v %s", sheep.InodeObject(v.VDI), Reason(v.Err))
			s.warn("Failed to read inode header")
			unread++
		} else if !v.Header.Snapshot() {
			sum += v.Header.Size
		}
	}
	if unread > 0 {
		return sum, Refuse(Failed, "The total size lacks %d VDIs that cannot be read", unread)
	}
	return sum, nil
}

// Kill stops a daemon. Its data stays.
func (s Nodes) Kill(ctx context.Context, addr netip.AddrPort) error {
	return requestFailed(s.rc.Control().Simple(ctx, proto.OpKillNode, dialAddr(addr)))
}

// A Quorum counts the voters of the cluster.
type Quorum struct {
	Node    netip.AddrPort `json:"node"` // that is left out
	Running int            `json:"running"`
	Voters  int            `json:"voters"`
	Lost    bool           `json:"lost"` // the majority ends with Node
}

// QuorumWithout says what stopping a node would do to the majority. It counts no voters if the
// nodes do not tell.
func (s Nodes) QuorumWithout(ctx context.Context, addr netip.AddrPort) Quorum {
	if !addr.IsValid() {
		self, _ := remote.Report[report.InFlight](ctx, s.rc, "")
		addr = self.Node
	}
	peers, _ := remote.Report[report.Members](ctx, s.rc, "")
	q, votes := Quorum{Node: addr}, false
	for _, p := range peers {
		if !p.Voter {
			continue
		}
		q.Voters++
		switch {
		case !p.Member || p.Suspect:
		case p.Node.Addr == addr:
			votes = true
		default:
			q.Running++
		}
	}
	q.Lost = votes && q.Running <= q.Voters/2
	return q
}

// ErrAutoVNodes says that the nodes derive their vnodes from the sizes of their drives.
var ErrAutoVNodes = errors.New(proto.ResultVNodes.String())

// SetVNodes gives the entry node n points on the ring.
func (s Nodes) SetVNodes(ctx context.Context, n uint16) error {
	err := s.rc.Control().SetVNodes(ctx, n)
	if remote.Result(err) == proto.ResultVNodes {
		err = ErrAutoVNodes
	}
	return requestFailed(err)
}
