package native_test

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"sync"
	"testing"
	"time"

	"sheepdog/recovery"
	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
	"sheepdog/sheep/cluster/clustertest"
	"sheepdog/sheep/front/attachment"
	"sheepdog/sheep/front/native"
	"sheepdog/sheep/replica"
	orders "sheepdog/sheep/rpc/order"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/sheeptest"
)

// A world is a Daemon's surroundings: a real member of a cluster, and stand-ins for the
// links below the server. These record their calls, and fail or wait on command. Tests
// that need a whole node use nodetest.
type world struct {
	*sheeptest.Memory
	log         clustertest.Log
	self, other *member // other is nil while the cluster waits

	mu    sync.Mutex
	calls []string // guarded by mu; what the links were asked
	err   error    // guarded by mu; result of the next call

	beforeLookup func()        // may be nil
	created      chan struct{} // if not nil, creations are not answered before it is closed

	writes chan context.Context // if not nil, the writes of peers are told here, and wait
	absent chan struct{}        // if not nil, the reads of peers wait for it
}

// daemon returns a Daemon in w. Each edit may change its parts first.
func (w *world) daemon(edits ...func(*native.Parts)) *native.Daemon {
	reports := make(report.Table)
	report.Add(reports, w.spaceReport)
	log := slog.New(slog.DiscardHandler)
	parts := native.Parts{
		Node: native.Node{
			Cluster: w.self.Cluster, Hello: proto.Hello{Version: proto.PeerVersion, Incarnation: 9, Node: self}, Guard: w, Log: log,
			Attachments: attachment.NewHost(w.self.Cluster, nil, inflight.NewTable(inflight.Config{}).Track(w), func(task func(context.Context)) { task(context.Background()) }, log),
		},
		Clients: native.ClientParts{Operations: w, Attributes: w},
		Peers: native.PeerParts{
			OwnerGuard: w, Replica: peerReplica{w}, Changes: peerReplica{w}, Copies: w,
			Owner: func(from sheep.Incarnation) native.Owner { return fakeOwner{w, from} },
		},
		Admin: native.AdminParts{
			Store: emptyStore{}, Disks: oneDisk{}, Recovery: fakeRecovery{w}, Reports: reports, Recreate: w.recreate, Level: &level{n: 6},
			Salvage: func(context.Context, sheep.ObjectID) error { return nil }, Kill: func() {},
		},
	}
	for _, edit := range edits {
		edit(&parts)
	}
	return native.NewDaemon(parts)
}

// note records a call and returns the error that it shall end in.
func (w *world) note(format string, args ...any) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.calls = append(w.calls, fmt.Sprintf(format, args...))
	err := w.err
	w.err = nil
	return err
}

// fail makes the next call fail.
func (w *world) fail(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.err = err
}

// took returns the calls since the last took.
func (w *world) took() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	calls := w.calls
	w.calls = nil
	return calls
}

func (w *world) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	if err := w.note("read %v %d+%d", ref.ID, off, len(p)); err != nil {
		return err
	}
	return w.Memory.Read(ctx, ref, p, off)
}

func describe(w *sheep.Write) string {
	s := fmt.Sprintf("%d+%d", w.Off, len(w.Data))
	if w.Zero > 0 {
		s = fmt.Sprintf("%d+%d zeroes", w.Off, w.Zero)
	}
	if w.Create {
		s += " create"
	}
	if w.From != nil {
		s += " from " + w.From.ID.String()
	}
	if w.Durable {
		s += " durable"
	}
	return s
}

func (w *world) Write(ctx context.Context, ref sheep.Ref, wr *sheep.Write) error {
	if err := w.note("write %v %s", ref.ID, describe(wr)); err != nil {
		return err
	}
	if wr.Create && w.created != nil {
		<-w.created
	}
	ref.Size = 4 << 20
	copied := *wr
	copied.From = nil
	return w.Memory.Write(ctx, ref, &copied)
}

func (w *world) Remove(ctx context.Context, ref sheep.Ref) error {
	if err := w.note("remove %v", ref.ID); err != nil {
		return err
	}
	return w.Memory.Remove(ctx, ref)
}

func (w *world) Discard(_ context.Context, ref sheep.Ref) error { return w.note("discard %v", ref.ID) }

func (w *world) Unshare(_ context.Context, ref sheep.Ref) error { return w.note("unshare %v", ref.ID) }

func (w *world) UpkeepOwned(_ context.Context, ref sheep.Ref, u sheep.Upkeep) error {
	return w.note("owned upkeep %v %+v", ref.ID, u)
}

func (w *world) Decref(_ context.Context, ref sheep.Ref, g, n uint32) error {
	return w.note("decref %v %d %d", ref.ID, g, n)
}

func (w *world) WriteOwned(ctx context.Context, ref sheep.Ref, wr *sheep.Write) error {
	if err := w.note("owned write %v %s", ref.ID, describe(wr)); err != nil || ref.ID.Kind() == sheep.KindInode {
		return err
	}
	copied := *wr
	copied.From = nil
	return w.Memory.Write(ctx, ref, &copied)
}

func (w *world) DecrefOwned(_ context.Context, ref sheep.Ref, g, n uint32) error {
	return w.note("owned decref %v %d %d", ref.ID, g, n)
}

func (w *world) Create(_ context.Context, _ sheep.Client, name string, b proto.VDIBody) (sheep.VDI, error) {
	return diskA, w.note("new %q %d", name, b.Size)
}

func (w *world) Do(context.Context, orders.Order) (sheep.VDI, error) {
	return sheep.VDI{}, sheep.ErrNotSupported
}

func (w *world) Renumber(context.Context, string, uint32, uint8) error { return nil }

func (w *world) Snapshot(_ context.Context, name, tag string, b proto.VDIBody) (sheep.VDI, error) {
	return diskA, w.note("snapshot %q %q %d", name, tag, b.Size)
}

func (w *world) Lookup(_ context.Context, name, tag string, id uint32) (sheep.VDI, error) {
	err := w.note("lookup %q %q %d", name, tag, id)
	if w.beforeLookup != nil {
		w.beforeLookup()
	}
	vdis := w.self.VDITable().VDIsNamed(diskA.Name)
	if len(vdis) == 0 {
		return sheep.VDI{}, sheep.ErrNoVDI
	}
	return vdis[len(vdis)-1], err
}

func (w *world) Delete(_ context.Context, name, tag string, id uint32) (sheep.VDI, error) {
	return diskA, w.note("delete %q %q %d", name, tag, id)
}

func (w *world) Attr(_ context.Context, data []byte, f proto.Flags) (proto.VDIReply, error) {
	return proto.VDIReply{VDI: 5, Attr: 6, Copies: 2}, w.note("attr %d %#x", len(data), f)
}

func (w *world) spaceReport(context.Context, sheep.VDIID) (report.Space, error) {
	return report.Space{Size: 2000, Free: 400, NearFull: 500, Reserve: 100}, nil
}

func (w *world) ReadAny(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	return w.note("read any %v %d+%d", ref.ID, off, len(p))
}

func (w *world) StartWrite(ctx context.Context, ref sheep.Ref, wr *sheep.Write, done func(error)) {
	if err := w.note("peer write %v gen %d epoch %d %s", ref.ID, ref.Generation, ref.Epoch, describe(wr)); err != nil {
		done(err)
		return
	}
	go func() {
		if w.writes != nil {
			w.writes <- ctx
			<-ctx.Done()
		}
		ref.Size = 4 << 20
		done(w.Memory.Write(ctx, ref, wr))
	}()
}

func (w *world) States(_ context.Context, e sheep.Epoch, ids []sheep.ObjectID) ([]replica.State, error) {
	states := make([]replica.State, len(ids))
	for i, id := range ids {
		states[i] = replica.State{ID: id, Written: e, Exists: true}
	}
	return states, w.note("states %d", len(ids))
}

func (w *world) List(_ context.Context, _ sheep.Epoch, from sheep.ObjectID, n int) ([]sheep.ObjectID, error) {
	return []sheep.ObjectID{from, from + 1}[:min(n, 2)], w.note("list %v %d", from, n)
}

func (w *world) Intents(context.Context, sheep.Epoch) ([]sheep.ObjectID, error) {
	return []sheep.ObjectID{1, 2, 3}, w.note("intents")
}

func (w *world) Digest(_ context.Context, e sheep.Epoch, id sheep.ObjectID) ([20]byte, error) {
	return [20]byte{1, 2, 3}, w.note("digest %v epoch %d", id, e)
}

func (w *world) Summaries(ctx context.Context, e sheep.Epoch, ids []sheep.ObjectID) ([]replica.State, error) {
	return w.States(ctx, e, ids)
}

func (w *world) Blocks(_ context.Context, ref sheep.Ref, q proto.BlockQuery) (proto.BlockDigests, error) {
	return proto.BlockDigests{Suspects: q.Suspects}, w.note("blocks of %v", ref.ID)
}

// fakeOwner is the gateway of the world as the owner of VDIs.
type fakeOwner struct {
	*world
	from sheep.Incarnation
}

func (o fakeOwner) Flush(_ context.Context, vdi sheep.VDIID) error {
	return o.note("owner flush %v for %v", vdi, o.from)
}

func (w *world) Flush(ctx context.Context, vdi sheep.VDIID) error { return w.note("flush %v", vdi) }

// peerReplica is the world as a replica, whose Flush has an epoch.
type peerReplica struct{ *world }

func (p peerReplica) Flush(_ context.Context, f sheep.Flush) (uint64, error) {
	return 0, p.note("peer flush %v epoch %d", f.VDI, f.Epoch)
}

func (p peerReplica) Ready(ctx context.Context, _ sheep.Ref) error {
	if p.absent != nil {
		select {
		case <-p.absent:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

func (p peerReplica) Read(ctx context.Context, ref sheep.Ref, buf []byte, off uint32) error {
	if err := p.Ready(ctx, ref); err != nil {
		return err
	}
	return p.world.Read(ctx, ref, buf, off)
}

func (p peerReplica) Keep(_ context.Context, ref sheep.Ref) error {
	return p.note("keep %d bytes of %v for family %d", ref.Size, ref.ID, ref.Trash)
}

func (p peerReplica) Align(_ context.Context, ref sheep.Ref) error {
	return p.note("align %v", ref.ID)
}

func (p peerReplica) Recall(id sheep.ObjectID) { _ = p.note("recall %v", id) }

type fakeRecovery struct{ w *world }

func (r fakeRecovery) Progress() recovery.Progress {
	return recovery.Progress{Running: true, Finished: 3, Total: 9}
}

func (r fakeRecovery) Throttle() recovery.Throttle {
	return recovery.Throttle{Max: 4, Interval: 5 * time.Millisecond, Rate: 6}
}

func (r fakeRecovery) SetThrottle(t recovery.Throttle) { _ = r.w.note("throttle %+v", t) }

func (r fakeRecovery) Repair(_ context.Context, id sheep.ObjectID, from netip.AddrPort) error {
	return r.w.note("repair %v from %v", id, from)
}

func (w *world) recreate(_ context.Context, id, from sheep.ObjectID) error {
	return w.note("accept the loss of %v for %v", id, from)
}

type emptyStore struct{}

func (emptyStore) Has(sheep.ObjectID) bool                      { return false }
func (emptyStore) IDs(sheep.ObjectID) ([]sheep.ObjectID, error) { return nil, nil }
func (emptyStore) Space() (total, free uint64)                  { return 1000, 400 }

func (emptyStore) Epoch(sheep.Epoch) ([]sheep.Node, time.Time, error) {
	return nil, time.Time{}, fs.ErrNotExist
}

// A level is that of a log.
type level struct{ n int }

func (l *level) Get() int { return l.n }

func (l *level) Set(n int) error {
	if n < 0 || n > 7 {
		return sheep.ErrInvalid
	}
	l.n = n
	return nil
}

// start serves the world and returns an address.
func (w *world) start(t testing.TB) string {
	t.Helper()
	return startServer(t, w.daemon(), native.Config{})
}

type oneDisk struct{}

func (oneDisk) Usage() report.Disks {
	return report.Disks{{Path: "/var/lib/sheepdog/obj", Used: 600, Free: 400}}
}
func (oneDisk) Plug([]string) error                       { return sheep.ErrUnchanged }
func (oneDisk) Unplug([]string) error                     { return sheep.ErrUnchanged }
func (oneDisk) Moving() (done, total uint64, moving bool) { return 0, 0, false }
