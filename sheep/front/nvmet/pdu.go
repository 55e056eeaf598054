package nvmet

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

var (
	le         = binary.LittleEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// The types of PDUs and their flags: never renumber.
const (
	pduInitRequest  = 0x00
	pduInitResponse = 0x01
	pduHostTerm     = 0x02
	pduTargetTerm   = 0x03
	pduCommand      = 0x04
	pduResponse     = 0x05
	pduHostData     = 0x06
	pduTargetData   = 0x07
	pduReady        = 0x09 // R2T

	flagHeaderDigest = 1 << 0
	flagDataDigest   = 1 << 1
	flagLast         = 1 << 2
)

// The sizes of headers, in bytes.
const (
	commonSize  = 8
	initSize    = 128
	commandSize = commonSize + len(command{})
	shortSize   = 24 // of all other PDUs
	digestSize  = 4
)

// A violation is a fatal error of the transport. The host is told its code, and the offset of the
// wrong field in the header.
type violation struct {
	code  uint16
	field uint32
	what  string
}

// The codes of violations: never renumber.
const (
	badField        = 1
	badSequence     = 2
	badHeaderDigest = 3
	badRange        = 4
	tooMuchData     = 5
	unsupported     = 6
)

func (v *violation) Error() string { return "the host breaks the protocol: " + v.what }

// A format is what both ends have agreed on for the PDUs of a connection.
type format struct {
	digests byte // flagHeaderDigest and flagDataDigest
	align   int  // data for the host begins at a multiple of this
}

// decodeInit decodes the first PDU of a connection.
//
//	offset  size  field
//	     0     8  common header
//	     8     2  version of the format
//	    10     1  alignment of data for the host, in words less one
//	    11     1  digests
func decodeInit(b []byte) (format, error) {
	switch {
	case b[0] != pduInitRequest:
		return format{}, &violation{badSequence, 0, "it does not begin with ICReq"}
	case b[2] != initSize:
		return format{}, &violation{badField, 2, "the length of ICReq"}
	case le.Uint32(b[4:]) != initSize:
		return format{}, &violation{badField, 4, "the length of ICReq"}
	case le.Uint16(b[8:]) != 0:
		return format{}, &violation{unsupported, 8, "the version of ICReq"}
	case b[10] > 31:
		return format{}, &violation{badField, 10, "the alignment of ICReq"}
	}
	return format{digests: b[11] & (flagHeaderDigest | flagDataDigest), align: 4 * (int(b[10]) + 1)}, nil
}

// appendInit appends the answer to the first PDU.
func (f format) appendInit(b []byte) []byte {
	b = le.AppendUint32(append(b, pduInitResponse, 0, initSize, 0), initSize)
	b = le.AppendUint32(append(b, 0, 0, 0, f.digests), maxTransfer)
	return append(b, make([]byte, initSize-16)...)
}

// A frame gives the parts of a PDU of the host, in their order and in bytes.
type frame struct {
	kind                      byte
	header, headerDigest, pad int
	data, dataDigest          int
}

// decodeFrame decodes the common header of any PDU but the first. It bounds all parts.
//
//	offset  size  field
//	     0     1  type
//	     1     1  flags
//	     2     1  length of the header
//	     3     1  offset of the data
//	     4     4  length of the PDU
func (f format) decodeFrame(b []byte) (frame, error) {
	p, limit := frame{kind: b[0], header: commandSize, headerDigest: f.size(flagHeaderDigest)}, maxCapsule
	switch p.kind {
	case pduCommand:
	case pduHostData:
		p.header, limit = shortSize, maxTransfer
	case pduHostTerm:
		return frame{}, errTerminated
	default:
		return frame{}, &violation{badField, 0, fmt.Sprintf("a PDU of type %d", p.kind)}
	}
	length, offset, head := int64(le.Uint32(b[4:])), int(b[3]), p.header+p.headerDigest
	switch {
	case int(b[2]) != p.header:
		return frame{}, &violation{badField, 2, "the length of a header"}
	case b[1]&flagHeaderDigest != f.digests&flagHeaderDigest:
		return frame{}, &violation{badField, 1, "the flag of a header digest"}
	case length == int64(head) && p.kind == pduCommand:
		return p, nil
	case b[1]&flagDataDigest != f.digests&flagDataDigest:
		return frame{}, &violation{badField, 1, "the flag of a data digest"}
	case offset < head:
		return frame{}, &violation{badField, 3, "data within a header"}
	}
	p.pad, p.dataDigest = offset-head, f.size(flagDataDigest)
	switch data := length - int64(offset+p.dataDigest); {
	case data <= 0:
		return frame{}, &violation{badField, 4, "the length of a PDU"}
	case data > int64(limit):
		return frame{}, &violation{tooMuchData, 0, fmt.Sprintf("%d bytes of data in one PDU", data)}
	default:
		p.data = int(data)
	}
	return p, nil
}

// length returns the bytes of the whole PDU.
func (p frame) length() int { return p.header + p.headerDigest + p.pad + p.data + p.dataDigest }

// size returns the bytes that a kind of digest takes.
func (f format) size(digest byte) int {
	if f.digests&digest == 0 {
		return 0
	}
	return digestSize
}

// matches reports whether digest, which may be empty, is that of p.
func matches(digest, p []byte) bool {
	return len(digest) == 0 || le.Uint32(digest) == crc32.Checksum(p, castagnoli)
}

// appendHeader appends a PDU of the target up to where its n bytes of data begin.
func (f format) appendHeader(b []byte, kind byte, fields [shortSize - commonSize]byte, n int) []byte {
	start, flags, offset, length := len(b), f.digests&flagHeaderDigest, 0, shortSize+f.size(flagHeaderDigest)
	if n > 0 {
		flags, offset = f.digests|flagLast, (length+f.align-1)/f.align*f.align
		length = offset + n + f.size(flagDataDigest)
	}
	b = append(le.AppendUint32(append(b, kind, flags, shortSize, byte(offset)), uint32(length)), fields[:]...)
	b = f.appendDigest(b, flagHeaderDigest, b[start:])
	for len(b) < start+offset {
		b = append(b, 0)
	}
	return b
}

// appendDigest appends the digest of p, if the connection has that kind.
func (f format) appendDigest(b []byte, kind byte, p []byte) []byte {
	if f.digests&kind == 0 {
		return b
	}
	return le.AppendUint32(b, crc32.Checksum(p, castagnoli))
}

// transferFields returns the fields of a PDU that asks for all n bytes of a command, or brings
// them. The tag of a transfer is the id of its command.
//
//	offset  size  field
//	     8     2  id of the command
//	    10     2  tag of the transfer; reserved in data for the host
//	    12     4  offset within the command's data
//	    16     4  length
func transferFields(id, tag uint16, n int) (b [shortSize - commonSize]byte) {
	le.PutUint16(b[0:], id)
	le.PutUint16(b[2:], tag)
	le.PutUint32(b[8:], uint32(n))
	return b
}

// append appends the PDU that tells the host of v.
func (v *violation) append(b []byte) []byte {
	b = le.AppendUint32(append(b, pduTargetTerm, 0, shortSize, 0), shortSize)
	b = le.AppendUint32(le.AppendUint16(b, v.code), v.field)
	return append(b, make([]byte, shortSize-14)...)
}
