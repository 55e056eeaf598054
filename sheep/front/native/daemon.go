package native

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/front/attachment"
	"sheepdog/sheep/front/metrics"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// maxIO bounds the data of one object request, in bytes. A larger request gets
// ResultInvalid. No known client sends one, even for objects above 64 MiB.
const maxIO = 64 << 20

// maxOther bounds the payload of operations without a limit of their own, in bytes.
const maxOther = 64 << 10

// Parts are the parts of a node that a Daemon calls. Each is required unless its comment
// allows nil. A gateway has them all, over an empty store.
type Parts struct {
	Guard       Guard
	OwnerGuard  OwnerGuard
	Operations  Operations
	Attributes  Attributes
	Cluster     *cluster.Cluster
	Attachments *attachment.Host
	Store       Store
	Disks       Disks
	Replica     Replica
	Copies      Copies
	Changes     Changes
	Recovery    Recovery
	Strips      Strips
	Reweight    func(context.Context) error // sets the weights of all nodes from their disks; may be nil
	Reports     report.Table
	Requests    *inflight.Table   // tracks the requests for objects; nil makes a table without deadlines
	Trash       Trash             // nil if there is none
	Limiter     Limiter           // nil if no limit applies
	Metrics     *metrics.Recorder // nil if the node measures nothing
	Keys        *auth.Keyring     // nil if the node has no key file

	// Recreate recreates an unreadable object as a copy of from, or with zeroes if from
	// is 0.
	Recreate func(ctx context.Context, id, from sheep.ObjectID) error

	// Salvage is recovery.Recoverer.Salvage.
	Salvage func(ctx context.Context, id sheep.ObjectID) error

	// PeerEpoch fetches the record of an epoch from another member. It may be nil.
	PeerEpoch func(context.Context, sheep.Epoch) ([]sheep.Node, time.Time, error)

	// ControlCache carries out an order about the object cache. It may be nil.
	ControlCache func(context.Context, proto.CacheBody) error

	// Owner returns the Owner that serves the requests forwarded by one gateway.
	Owner func(from sheep.Incarnation) Owner

	Hello       proto.Hello // identifies this node to peers; the Daemon fills in Ctime
	Locks       bool        // new clusters lock disks, even if the format does not ask for it
	FixedVNodes bool        // the operator gave this node's number of vnodes
	Kill        func()      // begins the end of this daemon
	Level       LogLevel    // nil if it cannot be changed
	Log         *slog.Logger
}

// A Daemon is the Handler that implements the operations of the native protocol.
type Daemon struct {
	Parts
	table  [256]operation // by opcode; set once
	stats  stats
	opened opened
	fence  connFence
	tracer tracer

	throttle atomic.Pointer[proto.Throttle] // as SET_RECOVERY last gave it, or nil
}

var _ Handler = (*Daemon)(nil)

// NewDaemon returns the operations over the parts.
func NewDaemon(p Parts) *Daemon {
	if p.Requests == nil {
		p.Requests = inflight.NewTable(inflight.Config{})
	}
	return &Daemon{Parts: p, table: operations(), fence: connFence{latest: make(map[stream]*conn)}}
}

// clients returns the Guard as the requests of clients reach it.
func (d *Daemon) clients() inflight.Tracker { return d.Requests.Track(d.Guard) }

// An operation is an entry of the opcode table.
type operation struct {
	run func(*Daemon, *Request)

	min, max int  // bytes of payload; max 0 means maxOther
	room     int  // bytes of answer at most; 0 means none
	inline   bool // never waits
	lasting  bool // goes on without its client
	order    bool // a command to the cluster log; ends with its client
	io       bool // a guest waits for it; a client that loses its connection asks again
	class    Class
	plan     func(*proto.Header, *Plan) // overrides; may be nil
}

// Plan implements Handler. It checks the version, the opcode, the cluster's status and the
// length, in this order.
func (d *Daemon) Plan(h *proto.Header) Plan {
	op := &d.table[h.Op]
	p := Plan{Class: op.class, Room: op.room, Inline: op.inline, Lasting: op.lasting || op.order, Again: op.io}
	p.Result = d.admit(h, op)
	if p.Result == proto.ResultSuccess && op.plan != nil {
		op.plan(h, &p)
	}
	if p.Class.open() {
		p.Room = min(p.Room, int(h.Room()))
	}
	return p
}

// admit returns the result that refuses h, or ResultSuccess. It reads only the header and
// the view, so it never waits.
func (d *Daemon) admit(h *proto.Header, op *operation) proto.Result {
	switch {
	case !h.Op.AcceptsVersion(h.Version) && (h.Op.Known() || h.Op < firstOwn):
		return proto.ResultVersion
	case !h.Op.Known() || op.run == nil:
		return proto.ResultInvalid
	}
	if r := d.serving(h.Op); r != proto.ResultSuccess {
		return r
	}
	if h.Op.NeedsData() && h.Flags&proto.FlagWrite == 0 {
		return proto.ResultInvalid
	}
	limit := op.max
	if limit == 0 {
		limit = maxOther
	}
	if n := int(h.Payload()); n > limit || n < op.min {
		return proto.ResultInvalid
	}
	return proto.ResultSuccess
}

// firstOwn is the first opcode that C does not know.
const firstOwn = 0xCE

// serving returns the refusal if the cluster's status forbids op. Requests of other nodes
// wait for their epoch further down, so only a killed node refuses them. During a
// shutdown, other gateways need them to finish their clients' requests.
func (d *Daemon) serving(op proto.Opcode) proto.Result {
	err := d.Cluster.View().Serving()
	if err == nil {
		return proto.ResultSuccess
	}
	if c := op.Class(); c == proto.ClassPeer || c == proto.ClassOwner {
		if !errors.Is(err, sheep.ErrKilled) {
			return proto.ResultSuccess
		}
	} else if op.Force() && !errors.Is(err, sheep.ErrShutdown) && !errors.Is(err, sheep.ErrKilled) {
		return proto.ResultSuccess
	}
	return proto.ResultOf(err)
}

// Serve implements Handler.
func (d *Daemon) Serve(r *Request) {
	if !r.plan.Class.open() && r.Header.Op != proto.OpHello && r.Session.peer.Load() == nil {
		invalid(d, r) // HELLO must come first
		return
	}
	r.first = !r.Session.used.Load() && !r.Session.used.Swap(true)
	op := &d.table[r.Header.Op]
	if op.order {
		r.Ctx = r.Caller.Waiting(r.Ctx)
	}
	if d.Metrics != nil {
		d.measure(r)
	}
	op.run(d, r)
}

// Epoch implements Handler.
func (d *Daemon) Epoch() sheep.Epoch { return d.Cluster.View().Epoch }

// Closed implements Handler. It flushes the client's deferred writes, and then gives its
// disks back. In that order, the next client finds these writes durable.
func (d *Daemon) Closed(ctx context.Context, s *Session) {
	if s.peer.Load() != nil {
		d.fence.forget(s)
	}
	for _, vdi := range s.Unflushed() {
		if err := d.clients().Flush(ctx, vdi); err != nil { // the log keeps a write loss
			d.Log.Warn("flush after the client has gone", "vdi", vdi, "err", err)
		}
	}
	if err := s.disks.close(ctx, s.left, func(sheep.Initiator) bool { return true }); err != nil {
		d.Log.Warn("a client that has gone may still be attached", "err", err)
	}
	if s.locking() != 0 {
		if err := d.endSession(ctx, s); err != nil {
			d.Log.Warn("the locks of a client that has gone are not released: use dog vdi lock unlock", "err", err)
		}
	}
}

// dropsInstead reports whether the server closes the connection instead of sending a
// refusal. A guest would take the refusal for a disk error, but repeats its request after
// a reconnect.
//
// That applies to all clients when this node ends. While the node waits to join, it
// applies only to the I/O of QEMU and tgt. Other clients state a version and fail over by
// themselves.
func dropsInstead(h *proto.Header, refusal proto.Result) bool {
	switch refusal {
	case proto.ResultShutdown, proto.ResultKilled, proto.ResultCluster:
		return true
	case proto.ResultWaitForJoin, proto.ResultWaitForFormat:
		return h.Version == 0 || h.Flags&proto.FlagTGT != 0
	}
	return false
}

// fail answers with the result for err, or drops the connection if the client should
// repeat the request.
func (d *Daemon) fail(r *Request, err error) {
	resp := proto.Response{Result: proto.ResultOf(err)}
	if d.table[r.Header.Op].io && dropsInstead(&r.Header, resp.Result) || r.plan.Class.open() && resp.Result == proto.ResultOvertaken {
		d.Log.Debug("request given up", "op", r.Header.Op, "err", err)
		r.Drop()
		return
	}
	if e, ok := errors.AsType[*sheep.NotOwnerError](err); ok {
		resp.Body = proto.NotOwnerReply{VDI: e.VDI, Owner: e.Owner.Addr}.Body()
	}
	if r.plan.Class.open() {
		resp.Result = resp.Result.ForClient()
	}
	if resp.Result == proto.ResultSystemError || resp.Result == proto.ResultIO {
		d.Log.Debug("request failed", "op", r.Header.Op, "err", err)
	}
	r.Reply(resp)
}

// finish answers with nothing but the result that stands for err.
func (d *Daemon) finish(r *Request, err error) {
	if err != nil {
		d.fail(r, err)
		return
	}
	r.Reply(proto.Response{})
}

func invalid(d *Daemon, r *Request)     { d.fail(r, sheep.ErrInvalid) }
func unsupported(d *Daemon, r *Request) { d.fail(r, sheep.ErrNotSupported) }
func succeed(d *Daemon, r *Request)     { r.Reply(proto.Response{}) }
