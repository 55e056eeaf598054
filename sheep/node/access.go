package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/peer"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/rpc/wire"
)

// keyTimeout bounds the wait for the other members' verdict on this node's key.
const keyTimeout = time.Second

// keyWitnesses bounds how many members are asked for that verdict.
const keyWitnesses = 3

func (n *node) poolConfig() peer.PoolConfig {
	return peer.PoolConfig{Dial: n.cfg.Dial, Keys: n.cfg.Access.Keys, Encrypt: n.cfg.Access.Encrypt, Log: n.log}
}

// announceAccess logs whom the node serves at its native sockets.
func (n *node) announceAccess(listeners []net.Listener) {
	n.public = slices.ContainsFunc(listeners, wire.Public)
	switch keys := n.cfg.Access.Keys; {
	case !keys.Open():
		n.log.Info("this node asks for the cluster key", "file", keys.File(), "keys", keys.String())
	case n.public:
		n.log.Warn(report.OpenWarning(n.self.Addr))
	default:
		n.log.Info(report.OpenWarning(n.self.Addr))
	}
}

func (n *node) access(context.Context, sheep.VDIID) (report.Access, error) {
	keys := n.cfg.Access.Keys
	return report.Access{Open: keys.Open(), Public: n.public, KeyFile: keys.File(), Unlisted: n.gate.Unlisted(), Refusals: n.refusals()}, nil
}

// refusals returns the sources that the doors have lately refused.
func (n *node) refusals() (all []report.Refusal) {
	add := func(door string, refusals []wire.Refusal) {
		for _, r := range refusals {
			all = append(all, report.Refusal{Door: door, Source: r.Source, Count: r.Count})
		}
	}
	add(sheep.KindNative, n.server.Refusals())
	if s := n.nbdServer.Load(); s != nil {
		add(sheep.KindNBD, s.Refusals())
	}
	add(monitorDoor, n.monitorDoor.Refusals())
	return all
}

// checkKey returns an error if older members refuse this node's key, and none accepts it.
// A driver on another service lets such a node join. All writes to its copies would then
// wait for ever.
func (n *node) checkKey(ctx context.Context) error {
	if !n.cfg.CheckKey {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, keyTimeout)
	defer cancel()
	inc := n.cluster.Incarnation()
	pool := peer.NewPool(proto.Hello{Version: proto.PeerVersion, Incarnation: inc, Node: n.self}, n.poolConfig())
	defer pool.Close()
	byAge := slices.SortedFunc(slices.Values(n.cluster.View().Members), func(a, b cluster.Member) int { return cmp.Compare(a.Joined, b.Joined) })
	var refusal error
	for i, m := range byAge {
		if m.Incarnation == inc || i == keyWitnesses {
			break
		}
		switch _, err := pool.Conn(ctx, m.Node.Addr); {
		case err == nil:
			return nil
		case errors.Is(err, sheep.ErrDenied):
			refusal = fmt.Errorf("node %v refuses this one: %w", m.Node, n.cfg.Access.Keys.Refused())
		}
	}
	return refusal
}

// admitNBD returns the nbd.Config.Admit of this node. NBD clients cannot prove the cluster
// key. Without a list of their own or certificates, they are admitted like native clients
// without a key.
func (n *node) admitNBD(listeners []net.Listener) func(net.Conn) (func(), bool) {
	cfg, policy := n.cfg.NBD, n.cfg.Access
	if cfg.Clients != nil {
		admits := n.admitListed(cfg.Clients, "--nbd-clients")
		return func(conn net.Conn) (func(), bool) { return func() {}, admits(conn) }
	}
	if cfg.TLS.Require && cfg.TLS.CA != "" {
		return nil
	}
	const remedy = "name the clients with --nbd-clients, or use --nbd-tls=require with --nbd-tls-ca"
	if !policy.Keys.Open() && len(policy.Clients) == 0 && slices.ContainsFunc(listeners, wire.Public) {
		n.log.Warn("the cluster is closed, so NBD serves no other machine: " + remedy)
	}
	if len(policy.Clients) > 0 && (cfg.ReadOnly || len(cfg.Globs) > 0) {
		n.log.Warn("the hosts of --clients can write every disk over the native protocol, whatever NBD exports: " + remedy)
	}
	var refusals auth.RefusalLog
	return func(conn net.Conn) (func(), bool) {
		pass := n.gate.Enter(conn)
		if pass.Role() < sheep.RoleClient {
			refusals.Log(n.log, "refused an NBD client: "+remedy, "client", conn.RemoteAddr())
			return pass.Leave, false
		}
		return pass.Leave, true
	}
}

// admitListed returns a function that reports whether the list of an option admits a
// connection, and logs refusals. A nil list admits all.
func (n *node) admitListed(list auth.Hosts, option string) func(net.Conn) bool {
	var refusals auth.RefusalLog
	return func(conn net.Conn) bool {
		ok := list == nil || n.cfg.Access.Admits(list, conn)
		if !ok {
			refusals.Log(n.log, "refused a host that "+option+" does not name", "client", conn.RemoteAddr())
		}
		return ok
	}
}
