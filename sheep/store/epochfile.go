package store

import (
	"encoding/binary"
	"errors"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// An epoch file has the layout of C Sheepdog, which has no checksum. A starting cluster
// waits for all nodes that the file names, so a damaged entry would make it wait for ever.
// Each entry with a store id therefore has a seal in its reserved bytes:
//
//	offset  size  field
//	    16     4  the epoch; C may copy the entry into the file of another one
//	    20     4  CRC-32C of all entries without seals
const sealOffset = 16

// maxEpochTime bounds the plausible start of an epoch, in seconds from 1970.
const maxEpochTime = 1 << 40

func encodeEpochFile(e sheep.Epoch, nodes []sheep.Node, began time.Time) []byte {
	b := proto.AppendEpochLog(nil, nodes, began)
	crc := sum(b[:len(nodes)*proto.NodeSize])
	for i, n := range nodes {
		if n.Store != 0 {
			seal := b[i*proto.NodeSize+sealOffset:]
			binary.LittleEndian.PutUint32(seal, uint32(e))
			binary.LittleEndian.PutUint32(seal[4:], crc)
		}
	}
	return b
}

// decodeEpochFile decodes the file of epoch e. A file without seals only has to be plausible.
func decodeEpochFile(e sheep.Epoch, b []byte) ([]sheep.Node, time.Time, error) {
	nodes, began, err := proto.DecodeEpochLog(b)
	if err != nil {
		return nil, time.Time{}, err
	}
	if t := began.Unix(); t < -maxEpochTime || t > maxEpochTime {
		return nil, time.Time{}, errors.New("it ends with no time")
	}
	le, crc := binary.LittleEndian, sum(proto.AppendNodes(nil, nodes))
	for i, n := range nodes {
		seal := b[i*proto.NodeSize+sealOffset:]
		switch {
		case n.Addr.Port() == 0:
			return nil, time.Time{}, errors.New("a node has no address")
		case n.Store != 0 && le.Uint32(seal) == uint32(e) && le.Uint32(seal[4:]) != crc:
			return nil, time.Time{}, errors.New("its checksum is wrong")
		}
	}
	return nodes, began, nil
}
