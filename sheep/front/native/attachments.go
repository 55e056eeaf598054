package native

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/front/attachment"
	"sheepdog/sheep/front/audit"
	"sheepdog/sheep/rpc/proto"
)

// sheepfs and dog name themselves in LOCK_VDI, and write on the same connection. QEMU locks on
// one connection and writes on another. So a connection without a name belongs to the lock of its
// process, or else to that of its machine. Otherwise it may change the disks that nobody has.

// openDisks holds the disks that one connection has locked, changed or flushed.
type openDisks struct {
	birth atomic.Uint64 // the log index at its first request for an object; 0 before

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
func (d *Daemon) born(r *Request) uint64 {
	birth := &r.Session.disks.birth
	if birth.Load() == 0 {
		birth.CompareAndSwap(0, d.Cluster.Index())
	}
	return birth.Load()
}

// nativeClient returns the identity of the client of a disk that has stated no name. Its process
// counts only if that has locked the disk. So C's dog may work beside a QEMU of its machine.
func (d *Daemon) nativeClient(r *Request, name string) sheep.Initiator {
	who := sheep.Initiator{Kind: sheep.KindNative, Machine: cluster.MachineOf(r.Caller.Client, d.Hello.Node)}
	if lockers := d.Cluster.NativeProcesses(name); len(lockers) > 0 {
		if p := d.Attachments.ProcessOn(r.Ctx, who.Machine, r.conn.nc); slices.Contains(lockers, p) {
			who.Process = p
		}
	}
	return who
}

// lockingClient returns the identity of a client that sends LOCK_VDI or RELEASE_VDI.
func (d *Daemon) lockingClient(r *Request, b proto.VDIBody) sheep.Initiator {
	who := sheep.Initiator{Machine: cluster.MachineOf(r.Caller.Client, d.Hello.Node)}
	switch b.Type {
	case proto.LockSession:
		who.Kind, who.Token, who.Process = sheep.KindSheepfs, b.Size, attachment.ProcessOf(r.conn.nc)
	case proto.LockCommand:
		who.Kind = sheep.KindCommand
	default:
		who.Kind, who.Process = sheep.KindNative, d.Attachments.ProcessOn(r.Ctx, who.Machine, r.conn.nc)
		return who
	}
	if who.Token == 0 {
		who.Token = rand.Uint64() | 1
	}
	return who
}

func (d *Daemon) open(r *Request, name string, who sheep.Initiator, birth uint64) *attachment.Session {
	return d.Attachments.Open(name, attachment.Connection{Client: who, Addr: r.Caller.Client.Addr, Socket: r.conn.nc, Birth: birth})
}

// sessionFor returns the session of r's connection with the disk of a VDI. It returns nil for
// another node, which has checked its own clients, and for a VDI that belongs to no disk.
func (d *Daemon) sessionFor(r *Request, id sheep.ObjectID) (*attachment.Session, error) {
	if r.Session.peer.Load() != nil || id.Kind() == sheep.KindAttr {
		return nil, nil
	}
	birth := d.born(r)
	v, ok := d.Cluster.VDI(id.VDI())
	if !ok { // the client may know of the VDI before this node does
		if err := d.Cluster.Sync(r.Caller.Waiting(r.Ctx)); err != nil {
			return nil, err
		}
		v, _ = d.Cluster.VDI(id.VDI())
	}
	if v.Name == "" {
		return nil, nil
	}
	o := &r.Session.disks
	o.mu.Lock()
	defer o.mu.Unlock()
	disk, ok := o.byName[v.Name]
	if !ok {
		if o.byName == nil {
			o.byName = make(map[string]openDisk)
		}
		disk.Session = d.open(r, v.Name, d.nativeClient(r, v.Name), birth)
		o.byName[v.Name] = disk
	}
	return disk.Session, nil
}

// change runs fn, which changes an object on behalf of r's client, under that client's
// attachment.
func (d *Daemon) change(r *Request, id sheep.ObjectID, deferred bool, fn func() error) error {
	s, err := d.sessionFor(r, id)
	switch {
	case err != nil:
		return err
	case s == nil:
		return fn()
	}
	r.Caller.Claim = s
	return s.Change(r.Ctx, &r.Caller, id.VDI(), deferred, fn)
}

// attach attaches the client of a LOCK_VDI to the head of a name.
func (d *Daemon) attach(r *Request, name string, b proto.VDIBody) error {
	who, disks := d.lockingClient(r, b), &r.Session.disks
	if held, ok := disks.get(name); ok && who.Kind == sheep.KindCommand && held.Client().Kind == who.Kind {
		return nil
	}
	s := d.open(r, name, who, d.Cluster.Index())
	if err := s.Lock(r.Caller.Waiting(r.Ctx)); err != nil {
		return errors.Join(err, s.Close(r.Ctx, true))
	}
	return disks.swap(name, openDisk{s, true}).close(r.Ctx, true)
}

// detach serves a RELEASE_VDI for the head of a name. A client gives back only what is its own.
// QEMU does so on a new connection, and sends the disk's name. dog sends none, and may take
// the disk from anybody.
func (d *Daemon) detach(r *Request, v sheep.VDI, b proto.VDIBody) error {
	who, disks := d.lockingClient(r, b), &r.Session.disks
	if held, _ := disks.get(v.Name); held.locked && (b.Type != proto.LockSession || held.Client().Is(who)) {
		defer disks.swap(v.Name, openDisk{}).close(r.Ctx, true)
		return held.Release(r.Ctx)
	}
	if b.Type == proto.LockSession || len(r.Data) > 0 {
		return d.Attachments.Release(r.Ctx, v.Name, who)
	}
	was := d.Cluster.LockOf(v.ID)
	if was.State != sheep.Exclusive {
		return nil
	}
	err := d.Cluster.Evict(r.Ctx, v.Name)
	if err == nil {
		err = d.Attachments.Fence(r.Ctx, v.Name)
	}
	r.event(audit.Unlock, v.Name, v.ID, err, "holder", was.Holder.Client.String()).Log(d.Log)
	return err
}

// setAccess serves SET_ACCESS.
func (d *Daemon) setAccess(r *Request) {
	order := sheep.AccessOrder(r.Header.Body[0])
	name, holder, err := proto.DecodeLookup(r.Data)
	if err == nil {
		err = d.Cluster.SetAccess(r.Ctx, name, order, holder)
	}
	if err == nil && order == sheep.OrderDetach {
		err = d.Attachments.Fence(r.Ctx, name)
	}
	r.event(audit.Access, name, 0, err, "order", order.String(), "holder", holder).Log(d.Log)
	d.finish(r, err)
}

// peerProcess serves PEER_PROCESS.
func (d *Daemon) peerProcess(r *Request) {
	local, remote, _ := proto.DecodeLookup(r.Data)
	from, _ := netip.ParseAddrPort(local)
	to, _ := netip.ParseAddrPort(remote)
	if !from.IsValid() || !to.IsValid() {
		d.finish(r, sheep.ErrInvalid)
		return
	}
	r.Reply(proto.Response{Body: proto.ProcessReply(attachment.ProcessAt(from, to)).Body()})
}
