package port

import (
	"bytes"
	"encoding/binary"

	"sheepdog/sheep"
)

// A notice is a datagram that says that a process has exited. Earlier releases drop it.
//
//	offset  size  field
//	     0     7  "SHEEP", the version 1, and "d"
//	     7     8  incarnation
const noticeMagic = "SHEEP\x01d"

// AppendNotice appends the notice of a process.
func AppendNotice(b []byte, inc sheep.Incarnation) []byte {
	return binary.LittleEndian.AppendUint64(append(b, noticeMagic...), uint64(inc))
}

// decodeNotice returns false if p is no notice.
func decodeNotice(p []byte) (sheep.Incarnation, bool) {
	inc, ok := bytes.CutPrefix(p, []byte(noticeMagic))
	if !ok || len(inc) != 8 {
		return 0, false
	}
	return sheep.Incarnation(binary.LittleEndian.Uint64(inc)), true
}
