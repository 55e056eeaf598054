package gossip

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// seeds returns the seeds that are not this node itself.
func (d *Driver) seeds(ctx context.Context) []string {
	var others []string
	for _, seed := range d.cfg.Seeds {
		if !d.isSelf(ctx, seed) {
			others = append(others, seed)
		}
	}
	return others
}

// rememberedAddresses returns the seeds, then the saved addresses of other nodes. It works
// before Raft has started.
func (d *Driver) rememberedAddresses(ctx context.Context) []string {
	peers, _ := d.data.Peers() // the seeds are enough
	return slices.AppendSeq(d.seeds(ctx), maps.Values(peers))
}

// resolveTimeout bounds the look-up of a seed's name.
const resolveTimeout = 5 * time.Second

// isSelf reports whether a seed resolves to this machine and this port. A name that does
// not resolve counts as another node.
func (d *Driver) isSelf(ctx context.Context, seed string) bool {
	own := d.mux.Advertise
	if seed == own.String() {
		return true
	}
	host, number, err := net.SplitHostPort(seed)
	if err != nil || number != fmt.Sprint(own.Port()) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	return d.cfg.Network.IsLocal(ctx, host, own.Addr())
}

// addressOf returns where a node is, or an empty string.
func (d *Driver) addressOf(id string) string {
	if id == d.data.ID {
		return d.mux.Advertise.String()
	}
	return d.book.addressOf(id)
}

// servers returns the servers of Raft's configuration.
func (d *Driver) servers() []raft.Server {
	f := d.raft.GetConfiguration()
	if f.Error() != nil {
		return nil
	}
	return f.Configuration().Servers
}

// voters returns the servers that vote.
func (d *Driver) voters() []raft.Server {
	return slices.DeleteFunc(slices.Clone(d.servers()), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}

// knownAddresses returns the addresses of nodes that this one has ever heard of,
// its seeds first.
func (d *Driver) knownAddresses(ctx context.Context) []string {
	addrs := append(d.seeds(ctx), d.discovery.addresses()...)
	for _, s := range d.servers() {
		if string(s.ID) != d.data.ID && d.addressOf(string(s.ID)) == "" {
			addrs = append(addrs, string(s.Address))
		}
	}
	if peers, err := d.data.Peers(); err == nil {
		for _, addr := range peers {
			addrs = append(addrs, addr)
		}
	}
	var known []string
	for _, addr := range addrs {
		if addr != d.mux.Advertise.String() && !slices.Contains(known, addr) {
			known = append(known, addr)
		}
	}
	return known
}

// configuredAddress returns the address of a node in Raft's configuration.
func (d *Driver) configuredAddress(id string) string {
	return string(configuredAddress(d.servers(), raft.ServerID(id)))
}
