package admin

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// Attachments administers who may use the volumes. A holder is a client, such as nbd@10.0.0.9, or
// a machine, by its address or its host name.
type Attachments struct{ *session }

// Attachments returns the calls on the clients of volumes.
func (c *Client) Attachments() Attachments { return Attachments{c.s} }

// An Access lists holders of one volume.
type Access struct {
	Name    string  `json:"name"`
	Shared  bool    `json:"shared"`  // several clients may write at once
	Holders Holders `json:"holders"` // the clients, then the machines
}

// A Holder is a client of a volume, or a machine.
type Holder struct {
	Holder  string     `json:"holder"`        // the word that Detach takes
	Kind    string     `json:"kind,omitzero"` // of a client
	Machine netip.Addr `json:"machine"`
	State   string     `json:"state"` // a sheep.AttachmentState; of a machine "allowed" or "blocked"
	Since   time.Time  `json:"since"`
	Node    string     `json:"node,omitzero"` // host:port of a client's gateway
}

// Holders is a list of holders.
type Holders []Holder

// Words returns the words of the holders, in alphabetical order.
func (list Holders) Words() []string {
	var words []string
	for _, h := range list {
		words = append(words, h.Holder)
	}
	slices.Sort(words)
	return slices.Compact(words)
}

func (list Holders) String() string { return cmp.Or(strings.Join(list.Words(), ", "), "nobody") }

// split separates the holders that word names from the others. An empty word names all.
func (list Holders) split(word string) (named, others Holders) {
	named, others = Holders{}, Holders{}
	for _, h := range list {
		if word == "" || h.Holder == word || h.Machine.String() == word {
			named = append(named, h)
		} else {
			others = append(others, h)
		}
	}
	return named, others
}

// clientHolders returns the clients that are on the blocklist, or those that are not.
func clientHolders(clients []sheep.Attachment, blocked bool) Holders {
	list := Holders{}
	for _, a := range clients {
		if a.State.Blocked() == blocked {
			list = append(list, Holder{a.Client.String(), a.Client.Kind, a.Client.Machine, string(a.State), Stamp(a.Since), sheep.FormatAddr(a.Gateway)})
		}
	}
	return list
}

// machineHolders is clientHolders for machines.
func machineHolders(rules []sheep.MachineRule, blocked bool) Holders {
	list, state := Holders{}, "allowed"
	if blocked {
		state = "blocked"
	}
	for _, m := range rules {
		if m.Allowed != blocked {
			list = append(list, Holder{Holder: m.Machine.String(), Machine: m.Machine, State: state, Since: Stamp(m.Since)})
		}
	}
	return list
}

// newAccess returns the holders of a volume that are on the blocklist, or those that are not.
func newAccess(name string, a sheep.DiskAccess, blocked bool) Access {
	return Access{name, a.Shared, append(clientHolders(a.Attachments, blocked), machineHolders(a.Machines, blocked)...)}
}

// List returns the clients and the allowed machines of a volume. With an empty name it lists all
// volumes that have some, or are shared.
func (s Attachments) List(ctx context.Context, name string) ([]Access, error) {
	return s.list(ctx, name, false)
}

// Blocklist is List for the clients and the machines that are kept off the volumes.
func (s Attachments) Blocklist(ctx context.Context, name string) ([]Access, error) {
	return s.list(ctx, name, true)
}

func (s Attachments) list(ctx context.Context, name string, blocked bool) ([]Access, error) {
	if name != "" {
		a, err := s.access(ctx, name)
		if err != nil {
			return nil, err
		}
		return []Access{newAccess(name, a, blocked)}, nil
	}
	all, err := s.rc.Attachments(ctx)
	if err != nil {
		return nil, accessFailed(err)
	}
	list := []Access{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if a := newAccess(name, all[name], blocked); len(a.Holders) > 0 || a.Shared && !blocked {
			list = append(list, a)
		}
	}
	return list, nil
}

// Allow allows a volume to a machine, and returns all allowed machines. Other machines may not open
// the volume then.
func (s Attachments) Allow(ctx context.Context, name, machine string) (Holders, error) {
	machine, err := s.machine(ctx, machine)
	if err != nil {
		return nil, err
	}
	if _, err := s.access(ctx, name); err != nil {
		return nil, err
	}
	switch err := s.rc.SetAccess(ctx, name, sheep.OrderAllow, machine); {
	case errors.Is(err, sheep.ErrInvalid):
		return nil, Refuse(Failed, "%s has too many allowed and blocked machines: see 'dog vdi blocklist list %[1]s'", name)
	case err != nil:
		return nil, accessFailed(err)
	}
	a, err := s.access(ctx, name)
	return machineHolders(a.Machines, false), err
}

// A Detachment is the result of Detach.
type Detachment struct {
	Holder    string   `json:"holder"` // as the blocklist has it
	Detached  Holders  `json:"detached"`
	Remaining Holders  `json:"remaining"`         // the other clients
	Allowed   *Holders `json:"allowed,omitempty"` // the allowed machines, if they have changed
}

// Detach takes a volume from a holder, and puts that on the blocklist. It is a fence: when it
// returns, nothing that the holder has sent can change the volume any more.
func (s Attachments) Detach(ctx context.Context, name, holder string) (d Detachment, err error) {
	if d.Holder, err = s.holder(ctx, holder); err != nil {
		return d, err
	}
	before, err := s.access(ctx, name)
	if err != nil {
		return d, err
	}
	clients := clientHolders(before.Attachments, false)
	switch err := s.rc.SetAccess(ctx, name, sheep.OrderDetach, d.Holder); {
	case errors.Is(err, sheep.ErrInvalid):
		return d, Refuse(Failed, "Cannot detach %s from %s, whose clients are: %v", d.Holder, name, clients)
	case err != nil:
		return d, accessFailed(err)
	}
	d.Detached, d.Remaining = clients.split(d.Holder)
	after, err := s.access(ctx, name)
	if allowed := machineHolders(after.Machines, false); err == nil && len(allowed) != len(machineHolders(before.Machines, false)) {
		d.Allowed = &allowed
	}
	return d, err
}

// An Admission is the result of Unblock.
type Admission struct {
	Admitted Holders `json:"admitted"`
	Blocked  Holders `json:"blocked"` // still on the blocklist
}

// Unblock takes a holder off the blocklist of a volume, or with an empty holder everybody.
func (s Attachments) Unblock(ctx context.Context, name, holder string) (a Admission, err error) {
	if holder != "" {
		if holder, err = s.holder(ctx, holder); err != nil {
			return a, err
		}
	}
	before, err := s.access(ctx, name)
	if err != nil {
		return a, err
	}
	if err := s.rc.SetAccess(ctx, name, sheep.OrderUnblock, holder); err != nil {
		return a, accessFailed(err)
	}
	a.Admitted, a.Blocked = newAccess(name, before, true).Holders.split(holder)
	return a, nil
}

// A Sharing says whether several clients may write a volume at once.
type Sharing struct {
	Shared bool `json:"shared"`
	Locks  bool `json:"locks"` // in a cluster without locks every volume is shared
}

// Sharing returns the sharing of a volume.
func (s Attachments) Sharing(ctx context.Context, name string) (Sharing, error) {
	a, err := s.access(ctx, name)
	if err != nil {
		return Sharing{}, err
	}
	info, err := s.rc.Info(ctx, "")
	return Sharing{a.Shared, info.Flags&proto.ClusterLock != 0}, requestFailed(err)
}

// SetSharing turns the sharing of a volume on or off. If its clients prevent that, the code is InUse.
func (s Attachments) SetSharing(ctx context.Context, name string, on bool) error {
	if _, err := s.access(ctx, name); err != nil {
		return err
	}
	order, why := sheep.OrderUnshare, "off, because several clients have it"
	if on {
		order, why = sheep.OrderShare, "on, because its client would miss the writes of others"
	}
	err := s.rc.SetAccess(ctx, name, order, "")
	if errors.Is(err, sheep.ErrVDILocked) {
		return Refuse(InUse, "Cannot turn the sharing of %s %s: see 'dog vdi attachments %[1]s'", name, why)
	}
	return accessFailed(err)
}

// access returns who has a volume.
func (s Attachments) access(ctx context.Context, name string) (sheep.DiskAccess, error) {
	if err := CheckName(name); err != nil {
		return sheep.DiskAccess{}, err
	}
	if _, err := s.rc.Lookup(ctx, name, remote.Version{}); err != nil {
		return sheep.DiskAccess{}, failed(err, "Failed to find VDI %s", name)
	}
	all, err := s.rc.Attachments(ctx, name)
	if err != nil {
		return sheep.DiskAccess{}, accessFailed(err)
	}
	return all[name], nil
}

// accessFailed returns the error of a request about attachments, or nil.
func accessFailed(err error) error {
	if errors.Is(err, sheep.ErrNotSupported) || errors.Is(err, sheep.ErrVersion) {
		return Refuse(Unsupported, "The cluster knows no attachments until all its nodes are upgraded: see 'dog node list -v'")
	}
	return requestFailed(err)
}

// holder returns the word by which the cluster knows a client or a machine.
func (s Attachments) holder(ctx context.Context, arg string) (string, error) {
	if strings.Contains(arg, "@") {
		return arg, nil
	}
	return s.machine(ctx, arg)
}

// machine returns the address of a machine, which arg gives by its address, its host name or the
// name of its node. Of several addresses it takes the one that a node has.
func (s Attachments) machine(ctx context.Context, arg string) (string, error) {
	if node, ok := Nodes(s).Named(ctx, arg); ok {
		return node.Addr().String(), nil
	}
	addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", arg) // an address stands for itself
	if err != nil {
		return "", Refuse(Failed, "Unknown machine '%s': use the name of a node, a host name or an address", arg)
	}
	m, err := s.members(ctx)
	if err != nil {
		return "", err
	}
	var words []string
	for _, addr := range addrs {
		addr = addr.Unmap().WithZone("")
		if slices.ContainsFunc(m.Nodes, func(n sheep.Node) bool { return n.Addr.Addr() == addr }) {
			return addr.String(), nil
		}
		words = append(words, addr.String())
	}
	// A node knows the clients on its loopback by its own address.
	if addr := addrs[0].Unmap(); len(addrs) > 1 || !addr.IsGlobalUnicast() && !addr.IsLinkLocalUnicast() {
		return "", Refuse(Failed, "%s is no address of one machine: use the one by which the nodes know it", strings.Join(words, ", "))
	}
	return words[0], nil
}
