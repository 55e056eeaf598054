package nvmet

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"syscall"
	"time"
)

// The data of Connect, and the offsets of its fields.
const (
	connectSize = 1024

	hostIDField     = 0
	controllerField = 16
	subsystemField  = 256
	hostField       = 512

	anyController = 0xffff
)

// The offsets of fields within the command Connect.
const (
	formatField    = 40
	queueField     = 42
	sizeField      = 44
	keepAliveField = 48
)

// fabrics carries out a command of NVMe over Fabrics. c is nil before Connect.
func (r *request) fabrics(c *controller) status {
	switch kind := r.cmd[4]; {
	case kind == fabricsConnect:
		if r.q.connecting.Swap(true) {
			return outOfSequence
		}
		s := r.connect()
		r.q.connecting.Store(s == success)
		return s
	case c == nil:
		return outOfSequence
	case r.q.id != 0:
		return invalidOpcode
	case kind == fabricsGet:
		return c.getProperty(r)
	case kind == fabricsSet:
		return c.setProperty(r)
	}
	return invalidOpcode
}

// connect makes the connection the admin queue of a new controller, or an I/O queue of one that
// exists.
func (r *request) connect() status {
	data, s := r.receive(connectSize)
	if s != success {
		return s
	}
	q, srv := r.q, r.q.srv
	key := controllerKey{
		subsystem: text(data[subsystemField:hostField]), host: text(data[hostField:][:256]),
		hostID: [16]byte(data[hostIDField:]), id: le.Uint16(data[controllerField:]),
	}
	id, size := le.Uint16(r.cmd[queueField:]), uint64(le.Uint16(r.cmd[sizeField:]))+1
	switch {
	case le.Uint16(r.cmd[formatField:]) != 0:
		return connectFormat
	case size < 2 || size > queueSize:
		return r.invalidParameter(sizeField, false)
	case !ValidNQN(key.host):
		return r.invalidParameter(hostField, true)
	case srv.cfg.AdmitHost != nil && !srv.cfg.AdmitHost(key.host):
		srv.refusals.Log(srv.cfg.Log, "refused an NVMe host by its NQN", "client", q.nc.RemoteAddr(), "host", key.host)
		return connectHost
	}
	var c *controller
	if id == 0 {
		c, s = r.connectAdmin(key)
	} else {
		c, s = r.connectIO(key, id)
	}
	if s != success {
		return s
	}
	q.id, r.result = id, uint64(c.key.id)
	q.size.Store(size)
	q.received.Store(1)
	q.controller.Store(c)
	q.nc.SetReadDeadline(time.Time{})
	return success
}

// invalidParameter fails a Connect for the field at an offset of the command, or of its data.
func (r *request) invalidParameter(offset uint64, inData bool) status {
	if r.result = offset; inData {
		r.result |= 1 << 16
	}
	return connectParameter
}

func (r *request) connectAdmin(key controllerKey) (*controller, status) {
	q, srv := r.q, r.q.srv
	name, ours := strings.CutPrefix(key.subsystem, srv.cfg.Prefix+":")
	switch {
	case key.id != anyController:
		return nil, r.invalidParameter(controllerField, true)
	case key.subsystem != discoveryNQN && (!ours || !ValidNQN(key.subsystem)):
		return nil, r.invalidParameter(subsystemField, true)
	}
	c := newController(q, key)
	if key.subsystem != discoveryNQN {
		if err := c.open(q.ctx, name); err != nil {
			c.end(err)
			return nil, r.refuse(key, err)
		}
	}
	c.start(time.Duration(le.Uint32(r.cmd[keepAliveField:])) * time.Millisecond)
	return c, success
}

// refuse fails a Connect whose subsystem cannot be opened. The protocol has no room for the reason,
// so the log gets it.
func (r *request) refuse(key controllerKey, err error) status {
	srv := r.q.srv
	srv.refusals.Log(srv.cfg.Log, "an NVMe host cannot connect", "client", r.q.nc.RemoteAddr(), "host", key.host, "subsystem", key.subsystem, "err", err)
	switch {
	case errors.Is(err, syscall.ENOENT):
		return r.invalidParameter(subsystemField, true)
	case errors.Is(err, syscall.EPERM):
		return connectHost
	}
	return connectBusy
}

func (r *request) connectIO(key controllerKey, id uint16) (*controller, status) {
	q := r.q
	c := q.srv.lookup(key)
	switch {
	case c == nil || c.admin.source != q.source:
		return nil, r.invalidParameter(controllerField, true)
	case c.ns == nil || id > ioQueues:
		return nil, r.invalidParameter(queueField, false)
	case !c.join(id):
		return nil, outOfSequence
	}
	stop := context.AfterFunc(c.active, func() { q.end(context.Cause(c.active)) })
	context.AfterFunc(q.ctx, func() { stop() })
	return c, success
}

// local returns the address at which the host has reached the queue.
func (q *queue) local() netip.Addr {
	at, _ := netip.ParseAddrPort(q.nc.LocalAddr().String()) // zero if the connection is no TCP
	return at.Addr().Unmap()
}

// The properties of a controller, by their offsets: never renumber.
const (
	propertyCapabilities  = 0x00
	propertyVersion       = 0x08
	propertyConfiguration = 0x14
	propertyStatus        = 0x1c
)

const (
	version = 0x00010400

	// capabilities has the size of the queues, that they are contiguous, 15 s for the controller
	// to get ready, and the NVM command set.
	capabilities = queueSize - 1 | 1<<16 | 30<<24 | 1<<37

	configEnable   = 1 << 0
	configShutdown = 3 << 14

	stateReady        = 1 << 0
	stateFatal        = 1 << 1
	stateShuttingDown = 1 << 2
	stateShutDown     = 2 << 2
)

func (c *controller) getProperty(r *request) status {
	offset, wide := r.cmd.word(11), r.cmd[40]&7 == 1
	if wide != (offset == propertyCapabilities) {
		return invalidField
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch offset {
	case propertyCapabilities:
		r.result = capabilities
	case propertyVersion:
		r.result = version
	case propertyConfiguration:
		r.result = uint64(c.config)
	case propertyStatus:
		r.result = uint64(c.state.Load())
	default:
		return invalidField
	}
	return success
}

// setProperty enables, resets or shuts down the controller. After a reset or a shutdown the host
// has to make a new one, as it does anyway over a fabric.
func (c *controller) setProperty(r *request) status {
	if r.cmd.word(11) != propertyConfiguration || r.cmd[40]&7 != 0 {
		return invalidField
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	was, now := c.config, r.cmd.word(12)
	c.config = now
	switch {
	case now&configShutdown != 0 && c.active.Err() == nil:
		c.state.Or(stateShuttingDown)
		c.deactivate(errShutDown)
	case now&configShutdown != 0 && c.state.Load()&stateShuttingDown == 0:
		c.state.Or(stateShutDown)
	case now&configEnable == 0 && was&configEnable != 0:
		c.state.And(^uint32(stateReady))
		c.deactivate(errReset)
	case now&configEnable != 0 && was&configEnable == 0 && c.active.Err() != nil:
		c.state.Or(stateFatal)
	case now&configEnable != 0 && was&configEnable == 0:
		c.state.Or(stateReady)
	}
	return success
}
