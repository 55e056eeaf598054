// Package attachment ties the connections of a gateway's clients to their attachments in the
// cluster log.
//
// Package cluster has the rule that says who may change a disk. This package is the gateway's
// side of it, and is the same for all front doors. A Session is one connection's use of one
// disk. It claims the disk before the first change, tells the client of its own lost writes,
// and gives the disk back. The Host reports clients that vanish or return without a word.
//
// Two times decide how long a second client waits. Neither is needed for safety: whoever loses
// a disk is fenced through the log. docs/concepts/attachments.md has the whole design.
package attachment

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/access"
	"sheepdog/sheep/front/audit"
)

const (
	// HandOverTime is how long a first change waits for another client to close the disk, as
	// the source of a live migration does.
	HandOverTime = 10 * time.Second

	// GraceTime is how long a client may stay away before another one can displace it.
	GraceTime = 20 * time.Second

	// patrolEvery is the interval at which a Host looks after its clients.
	patrolEvery = time.Second
)

// A Host holds the sessions of one gateway. It is safe for concurrent use.
type Host struct {
	cluster  *cluster.Cluster
	peers    Peers
	requests inflight.Tracker
	spawn    func(func(context.Context))
	log      *slog.Logger

	overdue atomic.Uint64 // the log index that this node had applied GraceTime ago

	mu      sync.Mutex
	clients map[string][]*client // guarded by mu; by disk, those with sessions
}

// NewHost returns the host of c's node. requests is the first link for the requests of
// clients. spawn runs a task that outlives its request. The caller must call Run.
func NewHost(c *cluster.Cluster, peers Peers, requests inflight.Tracker, spawn func(func(context.Context)), log *slog.Logger) *Host {
	return &Host{cluster: c, peers: peers, requests: requests, spawn: spawn, log: log, clients: make(map[string][]*client)}
}

// A Connection is what a front door knows of a client's connection.
type Connection struct {
	Client sheep.Initiator
	Addr   string   // for people
	Socket net.Conn // only to see a hang-up; may be nil

	// Barrier is block.Client.Barrier. It may be nil.
	Barrier func() <-chan struct{}

	// Birth is a log index that this node had applied before the client could send a change. The
	// node should have synced with the log by then, because an older birth may cost a reconnect.
	Birth uint64

	// Confirm returns an error if the name stands for another disk by now, which the client must not
	// claim. Each change calls it until one has claimed the disk. It may wait, and may be nil.
	Confirm func(context.Context) error
}

// Open begins the session of a connection with the head of a disk. It changes nothing in the
// log. The caller must close the session.
func (h *Host) Open(disk string, conn Connection) *Session {
	who := conn.Client
	h.mu.Lock()
	defer h.mu.Unlock()
	i := slices.IndexFunc(h.clients[disk], func(c *client) bool {
		return c.who == who && who.Token == 0 || who.Kind == sheep.KindNVMe && c.who.Is(who)
	})
	if i < 0 {
		i = len(h.clients[disk])
		h.clients[disk] = append(h.clients[disk], newClient(who, h.cluster.Locks().NewSession()))
	}
	c := h.clients[disk][i]
	s := &Session{host: h, client: c, disk: disk, socket: conn.Socket, barrier: conn.Barrier, confirm: conn.Confirm, batches: []*batch{{}}}
	s.writer = access.Writer{Client: who, Addr: conn.Addr, Session: c.number, Birth: conn.Birth}
	c.add(s)
	return s
}

// forget takes a session off its client, and the client off the host if that was its last.
func (h *Host) forget(s *Session) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if s.client.remove(s) > 0 {
		return
	}
	h.clients[s.disk] = slices.DeleteFunc(h.clients[s.disk], func(c *client) bool { return c == s.client })
	if len(h.clients[s.disk]) == 0 {
		delete(h.clients, s.disk)
	}
}

// connected reports whether the client has a session with the disk.
func (h *Host) connected(disk string, who sheep.Initiator) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.clients[disk], func(c *client) bool { return c.who.Is(who) && !c.who.Resembles(who) })
}

// Release ends the attachment of a client that gives the disk back on any connection. It does
// nothing if the client has none.
func (h *Host) Release(ctx context.Context, disk string, who sheep.Initiator) error {
	return h.report(ctx, disk, access.Writer{Client: who}, access.Released)
}

// report tells the log of a sighting, and writes the audit line if that ends an attachment.
func (h *Host) report(ctx context.Context, disk string, w access.Writer, seen access.Sighting) error {
	before := h.cluster.Attachments().StandingOf(disk, &w).State
	err := h.cluster.Attachments().Report(ctx, disk, w, seen)
	if before.Holds() && h.cluster.Attachments().StandingOf(disk, &w).State == "" {
		h.audit(audit.Detach, disk, &w, nil)
	}
	return err
}

func (h *Host) audit(action audit.Action, disk string, w *access.Writer, err error) {
	head, _ := h.cluster.VDITable().Head(disk)
	audit.Event{
		Action: action, Name: disk, VDI: head, Client: sheep.Client{Kind: w.Client.Kind, Addr: w.Addr},
		Details: []any{"holder", w.Client.String()}, Err: err,
	}.Log(h.log)
}

// Fence returns when the changes to a disk that were admitted before an order to detach can no
// longer reach a copy. The flush waits for the owner's drain, or for its expulsion. It then
// reaches every store in the new epoch.
func (h *Host) Fence(ctx context.Context, disk string) error {
	head, ok := h.cluster.VDITable().Head(disk)
	if !ok {
		return nil
	}
	err := h.requests.Flush(ctx, head)
	if lost, ok := errors.AsType[*sheep.LostWritesError](err); ok {
		return h.confirm(ctx, lost) // or the cache of a dead gateway could still replay its writes
	}
	return err
}
