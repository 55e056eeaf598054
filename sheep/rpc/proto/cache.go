package proto

import (
	"encoding/binary"
	"fmt"

	"sheepdog/sheep"
)

// A CacheAction is what CONTROL_CACHE does.
type CacheAction uint8

// The actions, as peers have seen them: never renumber.
const (
	CacheOn    CacheAction = 1 // all nodes may cache the VDI
	CacheOff   CacheAction = 2 // no node may
	CacheFlush CacheAction = 3 // this node pushes the dirty data of the VDI
	CachePurge CacheAction = 4 // this node drops the clean data of the VDI, or with VDI 0 of all
)

// A CacheBody is the body of CONTROL_CACHE.
//
//	offset  size  field
//	     0     4  VDI
//	     4     1  action
type CacheBody struct {
	VDI    sheep.VDIID
	Action CacheAction
}

// Body encodes c.
func (c CacheBody) Body() (b [32]byte) {
	binary.LittleEndian.PutUint32(b[:], uint32(c.VDI))
	b[4] = byte(c.Action)
	return b
}

// DecodeCacheBody decodes b. It refuses an unknown action with sheep.ErrInvalid.
func DecodeCacheBody(b [32]byte) (CacheBody, error) {
	c := CacheBody{VDI: sheep.VDIID(binary.LittleEndian.Uint32(b[:])), Action: CacheAction(b[4])}
	if c.Action < CacheOn || c.Action > CachePurge {
		return CacheBody{}, fmt.Errorf("%w: cache action %d", sheep.ErrInvalid, c.Action)
	}
	return c, nil
}
