package proto

import (
	"encoding/binary"

	"sheepdog/sheep"
)

// A ProcessReply is the body of the answer to PEER_PROCESS. It is zero if the sheep has found none.
//
//	offset  size  field
//	     0     8  boot id
//	     8     8  name space
//	    16     4  process id
//	    20     8  start
type ProcessReply sheep.Process

// Body encodes p.
func (p ProcessReply) Body() (b [28]byte) {
	le := binary.LittleEndian
	le.PutUint64(b[0:], p.Boot)
	le.PutUint64(b[8:], p.Namespace)
	le.PutUint32(b[16:], p.PID)
	le.PutUint64(b[20:], p.Start)
	return b
}

// DecodeProcessReply decodes b.
func DecodeProcessReply(b [28]byte) ProcessReply {
	le := binary.LittleEndian
	return ProcessReply{Boot: le.Uint64(b[0:]), Namespace: le.Uint64(b[8:]), PID: le.Uint32(b[16:]), Start: le.Uint64(b[20:])}
}
