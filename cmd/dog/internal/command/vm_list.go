package command

import (
	"context"
	"net/netip"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/listing"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/proto"
)

// A vmRow is one virtual machine's disk; its JSON form is fixed.
type vmRow struct {
	Name      string   `json:"name"`
	Size      uint64   `json:"size"`
	Allocated uint64   `json:"allocated"`
	Shared    uint64   `json:"shared"`
	Running   bool     `json:"running"`
	Nodes     []string `json:"nodes"` // host:port of the daemons it is open at

	Clients []listing.Holder `json:"clients"` // those that are attached

	at   []netip.AddrPort
	away bool // no client has a connection
}

// newVM returns the row of a disk, with the nodes that have its lock or serve its clients.
func newVM(v listing.VDI, lockers []sheep.Node, clients []sheep.Attachment) vmRow {
	vm := vmRow{Name: v.Name, Size: v.Size, Allocated: v.Used, Shared: v.Shared, Nodes: []string{}, Clients: []listing.Holder{}, away: len(clients) > 0}
	for _, n := range lockers {
		vm.at = append(vm.at, n.Addr)
	}
	for _, a := range clients {
		if !slices.Contains(vm.at, a.Gateway) {
			vm.at = append(vm.at, a.Gateway)
		}
		vm.Clients = append(vm.Clients, listing.ClientHolder(a))
		vm.away = vm.away && a.State == sheep.Away
	}
	for _, addr := range vm.at {
		vm.Nodes = append(vm.Nodes, sheep.FormatAddr(addr))
	}
	vm.Running = len(vm.at) > 0
	return vm
}

// vmList lists the working VDIs and the nodes at which they are in use. C's daemons know
// that only from the locks.
func vmList(ctx context.Context, s *session) error {
	if !s.opts.raw && !s.opts.json {
		s.print("Name            |Vdi size |Allocated| Shared  | Status\n")
		s.print("----------------+---------+---------+---------+------------\n")
	}
	vdis, err := s.VDIs(ctx, remote.Query{Map: true, Want: func(h *proto.InodeHeader) bool {
		return !h.Snapshot() && (s.arg(0) == "" || h.Name == s.arg(0))
	}})
	if err != nil {
		return s.listFailed(err)
	}
	states, err := s.States(ctx)
	if err != nil {
		return failed(err, "Failed to get VDI state")
	}
	access, err := s.attachments(ctx)
	if err != nil {
		return requestFailed(err)
	}
	running := make(map[sheep.VDIID][]sheep.Node)
	for _, state := range states {
		if locked(state) {
			running[state.VDI] = holders(state.Lock)
		}
	}
	rows := []vmRow{}
	for v := range vdis {
		if v.Err != nil {
			s.warn("Failed to read object %v %s", sheep.InodeObject(v.VDI), remote.Text(v.Err))
			continue
		}
		if v.Header.Snapshot() || s.arg(0) != "" && v.Header.Name != s.arg(0) {
			continue
		}
		vm := newVM(listing.NewVDI(v), running[v.VDI], attached(access[v.Header.Name]))
		rows = append(rows, vm)
		if !s.opts.json {
			s.printVM(vm)
		}
	}
	if s.opts.json {
		return s.writeJSON(rows)
	}
	return nil
}

func (s *session) printVM(vm vmRow) {
	status := "not running"
	if vm.Running {
		status = "running on"
		for _, addr := range vm.at {
			status = join(status, addr.Addr().String())
		}
	}
	if vm.away {
		status += " (away)"
	}
	if s.opts.raw {
		s.print("%s %d %d %d %s\n", escape(vm.Name), vm.Size, vm.Allocated, vm.Shared, status)
		return
	}
	shown := any(status)
	if vm.Running && s.app.env.StdoutWidth > 0 {
		shown = bold(status)
	}
	s.print("%-16s|%9s|%9s|%9s| %s\n", vm.Name, units.Human(vm.Size), units.Human(vm.Allocated), units.Human(vm.Shared), shown)
}
