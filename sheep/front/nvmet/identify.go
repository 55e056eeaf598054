package nvmet

import (
	"crypto/sha256"
	"encoding/hex"
	"math/bits"
)

const (
	identifySize = 4096

	model    = "Sheepdog"
	firmware = "1"

	// preferredBlocks is the size from which a write costs no read.
	preferredBlocks = 4096 >> blockShift
)

// What a host may ask Identify for: never renumber.
const (
	identifyNamespace  = 0x00
	identifyController = 0x01
	identifyList       = 0x02
	identifyIDs        = 0x03
)

func (c *controller) identify(r *request) status {
	what, ns := r.cmd[40], r.cmd.namespace()
	switch {
	case what > identifyIDs || c.ns == nil && what != identifyController:
		return invalidField
	case what == identifyNamespace && (ns == 0 || ns > MaxID), what == identifyIDs && ns != c.info.ID, what == identifyList && ns >= allNamespaces-1:
		return invalidNamespace
	}
	p, s := r.blankReply(identifySize)
	switch {
	case s != success:
	case what == identifyController:
		c.describe(p)
	case what == identifyNamespace && ns == c.info.ID: // any other is inactive, and has only zeroes
		c.describeNamespace(p)
	case what == identifyList && ns < c.info.ID:
		le.PutUint32(p, c.info.ID)
	case what == identifyIDs:
		p[0], p[1] = 3, 16 // a UUID, and its length
		copy(p[4:], c.info.UUID[:])
	}
	return s
}

// describe fills in the data of a controller. The comments name the fields as the specification
// does. All controllers of a subsystem have one serial number.
func (c *controller) describe(p []byte) {
	serial := sha256.Sum256([]byte(c.key.subsystem))
	putASCII(p[4:24], hex.EncodeToString(serial[:10]))
	putASCII(p[24:64], model)
	putASCII(p[64:72], firmware)
	p[77] = byte(bits.Len(maxTransfer/4096) - 1)              // MDTS
	le.PutUint16(p[78:], c.key.id)                            // CNTLID
	le.PutUint32(p[80:], version)                             // VER
	p[261] = 1 << 2                                           // LPA: logs have offsets
	le.PutUint16(p[320:], uint16(keepAliveStep.Seconds()*10)) // KAS
	le.PutUint16(p[514:], queueSize)                          // MAXCMD
	le.PutUint32(p[536:], 1|1<<20|1<<21)                      // SGLS: data in the capsule, or by the transport
	copy(p[768:1024], c.key.subsystem)                        // SUBNQN
	if c.ns == nil {
		le.PutUint32(p[92:], uint32(directoryEvent)) // OAES
		p[111] = 2                                   // CNTRLTYPE: discovery
		return
	}
	p[76] = 1<<0 | 1<<1 | 1<<3                                   // CMIC: several ports and controllers, and ANA
	le.PutUint32(p[92:], uint32(namespaceEvent|pathEvent))       // OAES
	le.PutUint32(p[96:], 1)                                      // CTRATT: hosts have ids of 128 bits
	p[111] = 1                                                   // CNTRLTYPE: I/O
	p[260] = 1<<0 | 1<<1                                         // FRMW: one slot, read-only
	p[342] = 10                                                  // ANATT, in seconds
	p[343] = 1<<0 | 1<<1 | 1<<4 | 1<<6                           // ANACAP: optimized, non-optimized, in transition; groups stay
	le.PutUint32(p[344:], theGroup)                              // ANAGRPMAX
	le.PutUint32(p[348:], 1)                                     // NANAGRPID
	p[512], p[513] = 0x66, 0x44                                  // SQES, CQES
	le.PutUint32(p[516:], MaxID)                                 // NN
	le.PutUint16(p[520:], 1<<2|1<<3)                             // ONCS: Dataset Management, Write Zeroes
	p[525] = 1<<0 | 3<<1                                         // VWC: a cache, and Flush of all namespaces
	le.PutUint32(p[540:], 1)                                     // MNAN
	le.PutUint32(p[1792:], uint32(len(command{})+maxCapsule)/16) // IOCCSZ
	le.PutUint32(p[1796:], 1)                                    // IORCSZ
	p[1803] = 1                                                  // MSDBD
	if c.info.Reserver != nil {
		p[520] |= 1 << 5 // ONCS: reservations
	}
}

func (c *controller) describeNamespace(p []byte) {
	for _, at := range []int{0, 8, 16} { // NSZE, NCAP, NUSE
		le.PutUint64(p[at:], c.size.Load()>>blockShift)
	}
	p[24] = 1 << 4                                 // NSFEAT: the preferred sizes are valid
	p[30] = 1                                      // NMIC: shared among controllers
	p[33] = 1<<0 | 1<<3                            // DLFEAT: deallocated blocks read as zeroes, and Write Zeroes deallocates
	for _, at := range []int{64, 66, 68, 70, 72} { // NPWG, NPWA, NPDG, NPDA, NOWS
		le.PutUint16(p[at:], preferredBlocks-1)
	}
	le.PutUint32(p[92:], theGroup) // ANAGRPID
	if c.info.ReadOnly {
		p[99] = 1 // NSATTR
	}
	if c.info.Reserver != nil {
		p[31] = 0xff // RESCAP: they persist, have all types, and ignore keys as in revision 1.3
	}
	p[130] = blockShift // LBADS of the only format
}
