package native

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/access"
	"sheepdog/sheep/front/attachment"
	"sheepdog/sheep/front/audit"
	"sheepdog/sheep/rpc/proto"
)

// sheepfs and dog name themselves in LOCK_VDI, and write on the same connection. QEMU locks on
// one connection and writes on another. So a connection without a name belongs to the lock of its
// process, or else to that of its machine. Otherwise it may change the disks that nobody has.

// openDisks holds the disks that one connection has locked, changed or flushed.
type openDisks struct {
	birth  atomic.Uint64 // the log index at its first request for an object; 0 before
	opened atomic.Bool   // sessionFor has opened a session

	mu     sync.Mutex
	byName map[string]openDisk // guarded by mu
}

type openDisk struct {
	*attachment.Session
	locked bool // by a LOCK_VDI on this connection
}

func (o *openDisks) get(name string) (openDisk, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	disk, ok := o.byName[name]
	return disk, ok
}

// swap replaces the entry of a disk, and returns the former one. The zero openDisk is none.
func (o *openDisks) swap(name string, disk openDisk) (former openDisk) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byName == nil {
		o.byName = make(map[string]openDisk)
	}
	if former, o.byName[name] = o.byName[name], disk; disk.Session == nil {
		delete(o.byName, name)
	}
	return former
}

// close closes the sessions that match.
func (o *openDisks) close(ctx context.Context, left bool, match func(sheep.Initiator) bool) (err error) {
	o.mu.Lock()
	names := slices.Sorted(maps.Keys(o.byName))
	o.mu.Unlock()
	for _, name := range names {
		if disk, ok := o.get(name); ok && match(disk.Client()) {
			err = errors.Join(err, o.swap(name, openDisk{}).close(ctx, left))
		}
	}
	return err
}

func (disk openDisk) close(ctx context.Context, left bool) error {
	if disk.Session == nil {
		return nil
	}
	return disk.Close(ctx, left)
}

// born returns the birth of r's connection. The protocol has no handshake, so that is its first
// request for an object.
func (o *clientOps) born(r *Request) uint64 {
	birth := &r.Session.disks.birth
	if birth.Load() == 0 {
		birth.CompareAndSwap(0, o.Cluster.Index())
	}
	return birth.Load()
}

// nativeClient returns the identity of the client of a disk that has stated no name. Its process
// counts only if that has locked the disk. So C's dog may work beside a QEMU of its machine.
func (o *clientOps) nativeClient(r *Request, name string) sheep.Initiator {
	who := sheep.Initiator{Kind: sheep.KindNative, Machine: access.MachineOf(r.Caller.Client, o.Hello.Node)}
	if lockers := o.Cluster.Attachments().NativeProcesses(name); len(lockers) > 0 {
		if p := o.Attachments.ProcessOn(r.Ctx, who.Machine, r.conn.nc); slices.Contains(lockers, p) {
			who.Process = p
		}
	}
	return who
}

// lockingClient returns the identity of a client that sends LOCK_VDI or RELEASE_VDI.
func (o *clientOps) lockingClient(r *Request, b proto.VDIBody) sheep.Initiator {
	who := sheep.Initiator{Machine: access.MachineOf(r.Caller.Client, o.Hello.Node)}
	switch b.Type {
	case proto.LockSession:
		who.Kind, who.Token, who.Process = b.SessionKind(), b.Size, attachment.ProcessOf(r.conn.nc)
	case proto.LockCommand:
		who.Kind = sheep.KindCommand
	default:
		who.Kind, who.Process = sheep.KindNative, o.Attachments.ProcessOn(r.Ctx, who.Machine, r.conn.nc)
		return who
	}
	if who.Token == 0 {
		who.Token = rand.Uint64() | 1
	}
	return who
}

func (o *clientOps) open(r *Request, name string, who sheep.Initiator, birth uint64) *attachment.Session {
	conn := attachment.Connection{Client: who, Addr: r.Caller.Client.Addr, Socket: r.conn.nc, Birth: birth}
	if redials(&r.Header) { // connections with several disks could wait for each other
		conn.Barrier = r.conn.intake.Barrier
	}
	return o.Attachments.Open(name, conn)
}

// noteReader records the age of a connection that reads, although a read needs no attachment. A
// client that redials gets its session now, so that its next connection waits for this one.
func (o *clientOps) noteReader(r *Request, id sheep.ObjectID) {
	o.born(r)
	if !redials(&r.Header) || r.Session.disks.opened.Load() {
		return
	}
	if v, _ := o.Cluster.VDI(id.VDI()); v.Name != "" && !v.Snapshot {
		_, _ = o.sessionFor(r, id) // a change asks again
	}
}

// sessionFor returns the session of r's connection with the disk of a VDI. It returns nil for
// another node, which has checked its own clients, and for a VDI that belongs to no disk.
func (o *clientOps) sessionFor(r *Request, id sheep.ObjectID) (*attachment.Session, error) {
	if r.Session.peer.Load() != nil || id.Kind() == sheep.KindAttr {
		return nil, nil
	}
	birth := o.born(r)
	v, ok := o.Cluster.VDI(id.VDI())
	if !ok { // the client may know of the VDI before this node does
		if err := o.Cluster.Sync(r.Caller.Waiting(r.Ctx)); err != nil {
			return nil, err
		}
		v, _ = o.Cluster.VDI(id.VDI())
	}
	if v.Name == "" {
		return nil, nil
	}
	disks := &r.Session.disks
	disks.mu.Lock()
	defer disks.mu.Unlock()
	disk, ok := disks.byName[v.Name]
	if !ok {
		if disks.byName == nil {
			disks.byName = make(map[string]openDisk)
		}
		disk.Session = o.open(r, v.Name, o.nativeClient(r, v.Name), birth)
		disks.byName[v.Name] = disk
		disks.opened.Store(true)
	}
	return disk.Session, nil
}

// change runs fn, which changes an object on behalf of r's client, under that client's
// attachment.
func (o *clientOps) change(r *Request, id sheep.ObjectID, deferred bool, fn func() error) error {
	s, err := o.sessionFor(r, id)
	switch {
	case err != nil:
		return err
	case s == nil || o.byCluster(r, id):
		return fn()
	}
	r.Caller.Claim = s
	return s.Change(r.Ctx, &r.Caller, id.VDI(), deferred, fn)
}

// byCluster reports whether r is the cluster's own change of an internal volume.
func (o *clientOps) byCluster(r *Request, id sheep.ObjectID) bool {
	if !r.Header.Flags.Has(proto.FlagInternal) || r.conn.pass.Role() < sheep.RoleAdmin {
		return false
	}
	v, _ := o.Cluster.VDI(id.VDI())
	return v.Labels.IsInternal()
}

// refusesProtected fails r if no client may change the volume of the object. It is for the changes
// that need no attachment: those of the header, such as a resize, and UNSHARE_OBJ.
func (o *clientOps) refusesProtected(r *Request, id sheep.ObjectID) (refused bool) {
	if refused = o.Cluster.Attachments().Protected(id.VDI()); refused {
		r.fail(sheep.ErrProtected)
	}
	return refused
}

// attach attaches the client of a LOCK_VDI to the head of a name.
func (o *clientOps) attach(r *Request, name string, b proto.VDIBody) error {
	who, disks := o.lockingClient(r, b), &r.Session.disks
	if held, ok := disks.get(name); ok && who.Kind == sheep.KindCommand && held.Client().Kind == who.Kind {
		return nil
	}
	s := o.open(r, name, who, o.Cluster.Index())
	if err := s.Lock(r.Caller.Waiting(r.Ctx)); err != nil {
		return errors.Join(err, s.Close(r.Ctx, true))
	}
	return disks.swap(name, openDisk{s, true}).close(r.Ctx, true)
}

// detach serves a RELEASE_VDI for the head of a name. A client gives back only what is its own.
// QEMU does so on a new connection, and sends the disk's name. dog sends none, and may take
// the disk from anybody.
func (o *clientOps) detach(r *Request, v sheep.VDI, b proto.VDIBody) error {
	who, disks := o.lockingClient(r, b), &r.Session.disks
	if held, _ := disks.get(v.Name); held.locked && (b.Type != proto.LockSession || held.Client().Is(who)) {
		defer disks.swap(v.Name, openDisk{}).close(r.Ctx, true)
		return held.Release(r.Ctx)
	}
	if b.Type == proto.LockSession || len(r.Data) > 0 {
		return o.Attachments.Release(r.Ctx, v.Name, who)
	}
	was := o.Cluster.Locks().LockOf(v.ID)
	if was.State != sheep.Exclusive {
		return nil
	}
	err := o.Cluster.Attachments().Evict(r.Ctx, v.Name)
	if err == nil {
		err = o.Attachments.Fence(r.Ctx, v.Name)
	}
	r.event(audit.Unlock, v.Name, v.ID, err, "holder", was.Holder.Client.String()).Log(o.Log)
	return err
}

// closed flushes the client's deferred writes, and then gives its
// disks back. In that order, the next client finds these writes durable.
func (o *clientOps) closed(ctx context.Context, s *Session) {
	for _, vdi := range s.Unflushed() {
		if err := o.front().Flush(ctx, vdi); err != nil { // the log keeps a write loss
			o.Log.Warn("flush after the client has gone", "vdi", vdi, "err", err)
		}
	}
	if err := s.disks.close(ctx, s.left, func(sheep.Initiator) bool { return true }); err != nil {
		o.Log.Warn("a client that has gone may still be attached", "err", err)
	}
	if s.locking() != 0 {
		if err := o.endSession(ctx, s); err != nil {
			o.Log.Warn("the locks of a client that has gone are not released: use dog vdi lock unlock", "err", err)
		}
	}
}
