package nvmet

import "time"

// administer carries out a command of the admin queue.
func (c *controller) administer(r *request) status {
	switch r.cmd.opcode() {
	case opKeepAlive:
		c.heard()
		return success
	case opEvent:
		return c.events.park(r)
	case opIdentify:
		return c.identify(r)
	case opGetLog:
		return c.getLog(r)
	case opGetFeatures:
		return c.getFeature(r)
	case opSetFeatures:
		return c.setFeature(r)
	case opAbort:
		r.result = 1 // the command is not aborted
		return success
	}
	return invalidOpcode
}

// The features: never renumber.
const (
	featureArbitration = 0x01
	featurePower       = 0x02
	featureTemperature = 0x04
	featureRecovery    = 0x05
	featureCache       = 0x06
	featureQueues      = 0x07
	featureAtomicity   = 0x0a
	featureEvents      = 0x0b
	featureKeepAlive   = 0x0f
	featureMask        = 0x82 // of the notifications of reservations
	featurePersistence = 0x83 // of reservations
)

// queuesResult says how many submission and completion queues a host gets, each less one.
const queuesResult = (ioQueues - 1) * 0x10001

// hasFeature reports whether this kind of controller has the feature.
func (c *controller) hasFeature(id byte) bool {
	switch id {
	case featureEvents, featureKeepAlive:
		return true
	case featureArbitration, featurePower, featureTemperature, featureRecovery, featureCache, featureQueues, featureAtomicity:
		return c.ns != nil
	case featureMask, featurePersistence:
		return c.info.Reserver != nil
	}
	return false
}

// getFeature returns the current value of a feature. Those of hardware are zero.
func (c *controller) getFeature(r *request) status {
	id, selection := r.cmd[40], r.cmd[41]&7
	switch {
	case !c.hasFeature(id) || selection != 0:
		return invalidField
	case id == featureCache && !c.writeThrough.Load():
		r.result = 1
	case id == featureQueues:
		r.result = queuesResult
	case id == featureMask:
		r.result = 1<<1 | 1<<2 | 1<<3 // all kinds
	case id == featurePersistence:
		r.result = 1
	case id == featureEvents:
		r.result = uint64(c.events.wanted())
	case id == featureKeepAlive:
		c.mu.Lock()
		defer c.mu.Unlock()
		r.result = uint64(c.timeout.Milliseconds())
	}
	return success
}

func (c *controller) setFeature(r *request) status {
	id, value := r.cmd[40], r.cmd.word(11)
	switch {
	case !c.hasFeature(id):
		return invalidField
	case r.cmd.flag(10, 31):
		return notSaveable
	case id == featureCache:
		c.writeThrough.Store(value&1 == 0)
	case id == featureQueues:
		r.result = queuesResult
	case id == featureEvents:
		c.events.enable(event(value))
	case id == featureKeepAlive:
		c.setTimeout(time.Duration(value) * time.Millisecond)
	default:
		return notChangeable
	}
	return success
}

// The logs: never renumber.
const (
	logErrors    = 0x01
	logHealth    = 0x02
	logFirmware  = 0x03
	logChanged   = 0x04
	logPaths     = 0x0c
	logDiscovery = 0x70
	logReserved  = 0x80 // notifications of reservations
	logProbe     = 0xc0
)

// getLog returns a part of a log. What lies beyond its end reads as zeroes.
func (c *controller) getLog(r *request) status {
	id, offset, retain := r.cmd[40], le.Uint64(r.cmd[48:]), r.cmd.flag(10, 15)
	if (id == logDiscovery) != (c.ns == nil) {
		return invalidLog
	}
	if offset%4 != 0 {
		return invalidField
	}
	p, s := r.blankReply((uint64(le.Uint32(r.cmd[42:])) + 1) * 4)
	if s != success {
		return s
	}
	for _, n := range notices {
		if byte(n.result>>16) == id && !retain {
			c.events.clear(n.event)
		}
	}
	if id == logDiscovery {
		return c.readDirectory(p, offset)
	}
	switch page := c.logPage(id, r); {
	case page == nil:
		return invalidLog
	case offset > uint64(len(page)):
		return invalidField
	default:
		copy(p, page[offset:])
		return success
	}
}

// logPage returns a whole log, or nil for an unknown one.
func (c *controller) logPage(id byte, r *request) (page []byte) {
	switch id {
	case logErrors, logReserved, logProbe:
		page = make([]byte, 64)
	case logHealth:
		page = make([]byte, 512)
		page[3] = 100 // per cent of spare capacity
	case logFirmware:
		page = make([]byte, 512)
		page[0] = 1 // the active slot
		putASCII(page[8:16], firmware)
	case logChanged:
		if page = make([]byte, 4096); c.grown.Swap(false) {
			le.PutUint32(page, c.info.ID)
		}
	case logPaths:
		page = c.pathsPage(r.cmd.flag(10, 8))
	}
	return page
}

// theGroup is the only group of namespaces for asymmetric access.
const theGroup = 1

// pathsPage returns the log of asymmetric namespace access.
//
//	offset  size  field
//	     0     8  count of changes
//	     8     2  number of groups
//	    16     4  id of the group
//	    20     4  number of its namespaces
//	    24     8  count of its changes
//	    32     1  its state: 1 is optimized, 2 non-optimized
//	    48     4  id of the namespace
func (c *controller) pathsPage(groupsOnly bool) []byte {
	optimized, changes := c.path.read()
	page := make([]byte, 52)
	le.PutUint64(page[0:], changes)
	le.PutUint16(page[8:], 1)
	le.PutUint32(page[16:], theGroup)
	le.PutUint64(page[24:], changes+1) // 0 would mean that the controller does not count
	if page[32] = 2; optimized {
		page[32] = 1
	}
	if !groupsOnly {
		le.PutUint32(page[20:], 1)
		le.PutUint32(page[48:], c.info.ID)
	}
	return page
}
