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

// announceAccess logs whom the node serves at its native sockets.
func (d *doors) announceAccess() {
	d.public = slices.ContainsFunc(d.listeners, wire.Public)
	switch keys := d.cfg.Access.Keys; {
	case !keys.Open():
		d.log.Info("this node asks for the cluster key", "file", keys.File(), "keys", keys.String())
	case d.public:
		d.log.Warn(report.OpenWarning(d.cfg.Addr))
	default:
		d.log.Info(report.OpenWarning(d.cfg.Addr))
	}
}

func (d *doors) access(context.Context, sheep.VDIID) (report.Access, error) {
	keys := d.cfg.Access.Keys
	return report.Access{
		Open: keys.Open(), Public: d.public, KeyFile: keys.File(), Unlisted: d.gate.Unlisted(), Refusals: d.refusals(), NVMe: d.ports.own,
		Unguarded: d.unguarded(),
	}, nil
}

// unguarded returns report.Access.Unguarded. A list of hosts counts as a guard.
func (d *doors) unguarded() (names []string) {
	open, nbd, metrics := d.cfg.Access.Keys.Open(), d.cfg.NBD, d.cfg.Metrics
	if open && d.public {
		names = append(names, sheep.KindNative)
	}
	if open && d.publicNBD && nbd.Clients == nil && (!nbd.TLS.Require || nbd.TLS.CA == "") {
		names = append(names, sheep.KindNBD)
	}
	if d.publicMonitor && metrics.Clients == nil && !metrics.Token {
		names = append(names, monitorDoor)
	}
	return names
}

// refusals returns the sources that the doors have lately refused.
func (d *doors) refusals() (all []report.Refusal) {
	add := func(door string, refusals []wire.Refusal) {
		for _, r := range refusals {
			all = append(all, report.Refusal{Door: door, Source: r.Source, Count: r.Count})
		}
	}
	add(sheep.KindNative, d.native.Refusals())
	if s := d.nbd.Load(); s != nil {
		add(sheep.KindNBD, s.Refusals())
	}
	if s := d.nvme.Load(); s != nil {
		add(sheep.KindNVMe, s.Refusals())
	}
	add(monitorDoor, d.monitor.Refusals())
	add(apiDoor, d.api.Refusals())
	return all
}

// admitListed returns a function that reports whether the list of an option admits a
// connection, and logs refusals. A nil list admits all.
func (d *doors) admitListed(list auth.Hosts, option string) func(net.Conn) bool {
	var refusals auth.RefusalLog
	return func(conn net.Conn) bool {
		ok := list == nil || d.cfg.Access.Admits(list, conn)
		if !ok {
			refusals.Log(d.log, "refused a host that "+option+" does not name", "client", conn.RemoteAddr())
		}
		return ok
	}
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

func (n *node) poolConfig() peer.PoolConfig {
	return peer.PoolConfig{Dial: n.cfg.Dial, Keys: n.cfg.Access.Keys, Encrypt: n.cfg.Access.Encrypt, Log: n.log}
}
