package proto

import (
	"bytes"
	"encoding/binary"

	"sheepdog/sheep"
)

// MaxReport bounds the answer to GET_REPORT, in bytes.
const MaxReport = 64 << 20

// A ReportBody is the body of GET_REPORT. Package report describes the answers.
//
//	offset  size  field
//	     0     4  VDI that the report is about, or 0 for all
//	     4    28  name of the report, padded with zeroes
type ReportBody struct {
	VDI  sheep.VDIID
	Name string
}

// Body returns the 32 bytes of the body. It cuts a name that is too long.
func (r ReportBody) Body() (b [32]byte) {
	binary.LittleEndian.PutUint32(b[:], uint32(r.VDI))
	copy(b[4:], r.Name)
	return b
}

// DecodeReportBody decodes b.
func DecodeReportBody(b [32]byte) ReportBody {
	return ReportBody{VDI: sheep.VDIID(binary.LittleEndian.Uint32(b[:])), Name: string(bytes.TrimRight(b[4:], "\x00"))}
}
