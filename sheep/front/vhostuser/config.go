package vhostuser

// The features of a device: never renumber.
const (
	featureSegMax      = 1 << 2
	featureBlockSize   = 1 << 6
	featureFlush       = 1 << 9
	featureTopology    = 1 << 10
	featureMultiQueue  = 1 << 12
	featureDiscard     = 1 << 13
	featureWriteZeroes = 1 << 14
	featureLogAll      = 1 << 26
	featureIndirect    = 1 << 28
	featureEventIndex  = 1 << 29
	featureProtocol    = 1 << 30
	featureVersion1    = 1 << 32

	// A guest cannot switch the write cache off. A restarted server would not know of that,
	// and would defer the writes of a guest that no longer flushes.
	offeredFeatures = featureSegMax | featureBlockSize | featureFlush | featureTopology | featureMultiQueue |
		featureDiscard | featureWriteZeroes | featureLogAll | featureIndirect | featureEventIndex |
		featureProtocol | featureVersion1
)

const (
	sectorSize     = 512
	physicalShift  = 3       // a physical block has 4 KiB
	maxSegments    = 128 - 2 // with its header and status, a request fits into a queue of the default size
	maxZeroSectors = 1 << 30 / sectorSize
)

// configSpace returns the configuration of a virtio-blk device of size bytes.
//
//	offset  size  field
//	     0     8  sectors
//	    12     4  most data segments of a request
//	    20     4  bytes of a logical block
//	    24     1  log2 of the logical blocks in a physical one
//	    26     2  logical blocks of the smallest efficient request
//	    34     2  queues
//	    36    12  discard: most sectors, most ranges, alignment in sectors
//	    48     9  write zeroes: most sectors, most ranges, whether they may free space
func configSpace(size uint64) []byte {
	b := make([]byte, 60)
	le.PutUint64(b, size/sectorSize)
	le.PutUint32(b[12:], maxSegments)
	le.PutUint32(b[20:], sectorSize)
	b[24] = physicalShift
	le.PutUint16(b[26:], 1<<physicalShift)
	le.PutUint16(b[34:], maxQueues)
	le.PutUint32(b[36:], maxZeroSectors)
	le.PutUint32(b[40:], 1)
	le.PutUint32(b[44:], 1<<physicalShift)
	le.PutUint32(b[48:], maxZeroSectors)
	le.PutUint32(b[52:], 1)
	b[56] = 1
	return b
}
