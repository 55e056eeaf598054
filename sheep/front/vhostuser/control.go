package vhostuser

import (
	"fmt"
	"slices"
	"time"
)

// A handler carries out one kind of request. It sets the payload of the reply if the
// request has one of its own.
type handler struct {
	payload int // least bytes of the request
	fds     int // least descriptors
	run     func(c *conn, m, reply *message) error
}

// handlers is never written to.
var handlers = map[uint32]handler{
	reqGetFeatures:         {0, 0, constant(offeredFeatures)},
	reqGetProtocolFeatures: {0, 0, constant(offeredProtocol)},
	reqGetQueueNum:         {0, 0, constant(maxQueues)},
	reqGetMaxMemSlots:      {0, 0, constant(maxRegions)},
	reqSetOwner:            {0, 0, ignore},
	reqResetOwner:          {0, 0, ignore}, // deprecated
	reqSetProtocolFeatures: {8, 0, ignore}, // each feature only allows further requests
	reqSetLogFD:            {0, 0, ignore}, // optional
	reqSetVringErr:         {8, 0, ignore}, // the server logs a broken queue itself
	reqSetConfig:           {0, 0, ignore}, // no field is writable
	reqSetFeatures:         {8, 0, (*conn).setFeatures},
	reqGetConfig:           {configHeader, 0, (*conn).getConfig},
	reqSetBackendFD:        {0, 1, (*conn).setBackend},
	reqSetMemTable:         {8, 0, (*conn).setMemTable},
	reqAddMemRegion:        {8 + regionSize, 1, (*conn).addRegion},
	reqRemoveMemRegion:     {8 + regionSize, 0, (*conn).removeRegion},
	reqSetLogBase:          {16, 1, (*conn).setLog},
	reqGetInflightFD:       {inflightPayload, 0, (*conn).getInflight},
	reqSetInflightFD:       {inflightPayload, 1, (*conn).setInflight},
	reqSetVringNum:         {8, 0, onQueue((*queue).setSize)},
	reqSetVringAddr:        {40, 0, onQueue((*queue).setAddresses)},
	reqSetVringBase:        {8, 0, onQueue((*queue).setBase)},
	reqGetVringBase:        {8, 0, onQueue((*queue).getBase)},
	reqSetVringKick:        {8, 1, onQueue((*queue).setKick)},
	reqSetVringCall:        {8, 0, onQueue((*queue).setCall)},
	reqSetVringEnable:      {8, 0, onQueue((*queue).setEnabled)},
}

func (c *conn) dispatch(m, reply *message) error {
	h, ok := handlers[m.request]
	switch {
	case !ok:
		return fmt.Errorf("%w: the request was not offered", errProtocol)
	case len(m.payload) < h.payload || len(m.fds) < h.fds:
		return fmt.Errorf("%w: only %d bytes and %d file descriptors", errProtocol, len(m.payload), len(m.fds))
	}
	return h.run(c, m, reply)
}

func number(n uint64) []byte { return le.AppendUint64(nil, n) }

func ignore(_ *conn, _, _ *message) error { return nil }

func constant(n uint64) func(c *conn, m, reply *message) error {
	return func(_ *conn, _, reply *message) error {
		reply.payload = number(n)
		return nil
	}
}

// withoutFD is set in the queue index of reqSetVringCall if the driver wants no interrupts.
const withoutFD = 1 << 8

// onQueue adapts the handler of a request that begins with the index of a queue.
func onQueue(run func(q *queue, m, reply *message) error) func(c *conn, m, reply *message) error {
	return func(c *conn, m, reply *message) error {
		index := m.u32(0)
		if m.request == reqSetVringCall {
			index &^= withoutFD
		}
		if index >= maxQueues {
			return fmt.Errorf("%w: queue %d of %d", errProtocol, index, maxQueues)
		}
		if c.queues[index] == nil {
			if !c.srv.files.TryAcquire(queueFiles) {
				return errNoFiles
			}
			c.queues[index] = newQueue(c, int(index))
		}
		return run(c.queues[index], m, reply)
	}
}

func (c *conn) setFeatures(m, _ *message) error {
	c.mem.change(func() { c.mem.features = m.u64(0) })
	return nil
}

// configHeader precedes a part of the configuration space: offset, length and flags, of 4
// bytes each.
const configHeader = 12

// maxConfig is the largest configuration space that the protocol allows, in bytes. Older
// versions of Cloud Hypervisor add it to every offset, as the MMIO transport of virtio does.
const maxConfig = 0x100

func (c *conn) getConfig(m, reply *message) error {
	c.knownSize = c.disk.size.Load()
	config := configSpace(c.knownSize)
	reply.payload = slices.Clone(m.payload)
	clear(reply.payload[configHeader:])
	copy(reply.payload[configHeader:], config[min(m.u32(0)%maxConfig, uint32(len(config))):])
	return nil
}

func (c *conn) setBackend(m, _ *message) error {
	closeFD(c.backend)
	c.backend = m.takeFD()
	return nil
}

// regionSize is the length of a region's description.
//
//	offset  size  field
//	     0     8  guest address
//	     8     8  bytes
//	    16     8  address in the front end's process
//	    24     8  offset in the file
const regionSize = 32

// mapRegion maps region i of m. The descriptions begin at byte 8 of the payload.
func (c *conn) mapRegion(m *message, i int) (region, error) {
	at := 8 + i*regionSize
	shared, err := mapFile(c.srv.addressSpace, m.fds[i], m.u64(at+24), m.u64(at+8))
	return region{mapping: shared, guest: m.u64(at), user: m.u64(at + 16)}, err
}

func (c *conn) setMemTable(m, _ *message) error {
	if n := len(m.fds); m.u32(0) != uint32(n) || len(m.payload) < 8+n*regionSize {
		return fmt.Errorf("%w: %d regions in %d bytes with %d files", errProtocol, m.u32(0), len(m.payload), n)
	}
	c.mem.remove(func(region) bool { return true })
	for i := range m.fds {
		r, err := c.mapRegion(m, i)
		if err != nil {
			return err
		}
		c.mem.add(r)
	}
	c.mem.purge()
	return nil
}

func (c *conn) addRegion(m, _ *message) error {
	if len(c.mem.regions) >= maxRegions {
		c.mem.purge()
	}
	if len(c.mem.regions) >= maxRegions {
		return fmt.Errorf("%w: more than %d regions", errProtocol, maxRegions)
	}
	r, err := c.mapRegion(m, 0)
	if err == nil {
		c.mem.add(r)
	}
	return err
}

// purgeDelay is how long a removed region stays mapped. A front end resizes a region by
// removing it and adding another, and requests go on between the two messages.
const purgeDelay = 5 * time.Second

func (c *conn) removeRegion(m, _ *message) error {
	c.mem.remove(func(r region) bool { return r.guest == m.u64(8) })
	c.purge = time.After(purgeDelay)
	return nil
}

// setLog maps the dirty log. The payload has its length and its offset in the file.
func (c *conn) setLog(m, reply *message) error {
	reply.payload = number(0)
	return c.remap(&c.mem.dirtyLog, m)
}

// remap replaces *to by the file of m, whose payload begins with a length and an offset.
func (c *conn) remap(to *mapping, m *message) error {
	shared, err := mapFile(c.srv.addressSpace, m.fds[0], m.u64(8), m.u64(0))
	if err != nil {
		return err
	}
	c.mem.change(func() {
		to.unmap()
		*to = shared
	})
	return nil
}

// inflightPayload is the length of the description of the in-flight tables.
//
//	offset  size  field
//	     0     8  bytes
//	     8     8  offset in the file
//	    16     2  number of queues
//	    18     2  size of each queue
const inflightPayload = 20

func (c *conn) getInflight(m, reply *message) error {
	size := int64(min(le.Uint16(m.payload[16:]), maxQueues)) * inflightTableSize
	fd, err := newSharedFile("vhost-user-inflight", size)
	if err != nil {
		return err
	}
	reply.payload, reply.fds = slices.Concat(number(uint64(size)), number(0), m.payload[16:]), []int{fd}
	return nil
}

func (c *conn) setInflight(m, _ *message) error { return c.remap(&c.mem.inflight, m) }
