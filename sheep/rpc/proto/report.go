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

// CopyReportSize is the length of a CopyReport.
const CopyReportSize = CopyStateSize + 32

// A CopyReport is the answer to GET_COPY: the state of one copy, and a fresh digest of its
// content.
//
//	offset  size  field
//	     0    24  CopyState
//	    24     8  index of the answering daemon's join in the cluster log
//	    32    20  SHA-1 of the stored object; zero if it was not read
//	    52     4  result of reading it
type CopyReport struct {
	CopyState
	Joined uint64
	Digest [20]byte
	Read   Result
}

// DecodeCopyReport decodes the record at the start of b.
func DecodeCopyReport(b []byte) (CopyReport, error) {
	if len(b) < CopyReportSize {
		return CopyReport{}, short("copy report", len(b), CopyReportSize)
	}
	state, err := DecodeCopyState(b)
	if err != nil {
		return CopyReport{}, err
	}
	le := binary.LittleEndian
	return CopyReport{
		CopyState: state,
		Joined:    le.Uint64(b[24:]),
		Digest:    [20]byte(b[32:]),
		Read:      Result(le.Uint32(b[52:])),
	}, nil
}

// Append appends the record's 56 bytes to b.
func (c CopyReport) Append(b []byte) []byte {
	b = c.CopyState.Append(b)
	b = binary.LittleEndian.AppendUint64(b, c.Joined)
	b = append(b, c.Digest[:]...)
	return binary.LittleEndian.AppendUint32(b, uint32(c.Read))
}

// Exists reports whether the node has a copy.
func (c CopyReport) Exists() bool { return c.Bits&CopyExists != 0 }

// UpToDate reports whether the copy, or its absence, is known to be up to date.
func (c CopyReport) UpToDate() bool { return c.Bits&CopyUpToDate != 0 }
