package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
)

// Each of these files holds a table of the cluster. The store does not interpret it.
//
//	offset  size  field
//	     0     1  version
//	     1     4  CRC-32C of the table
//	     5        table
const (
	limitsFile      = "limits"
	attachmentsFile = "attachments"
	lineageFile     = "lineage"
	inheritedFile   = "inherited" // see Records.Inherited; four bytes, little-endian

	tableVersion = 1
	tableHeader  = 5
)

// Limits returns the bytes of the last SetLimits, or nil.
func (r *Records) Limits() ([]byte, error) { return r.readTable(limitsFile) }

// SetLimits keeps table, durably.
func (r *Records) SetLimits(table []byte) error { return r.setTable(limitsFile, table) }

// Attachments returns the bytes of the last SetAttachments, or nil.
func (r *Records) Attachments() ([]byte, error) { return r.readTable(attachmentsFile) }

// SetAttachments keeps table, durably.
func (r *Records) SetAttachments(table []byte) error { return r.setTable(attachmentsFile, table) }

// Lineage returns the bytes of the last SetLineage, or nil. Format keeps them.
func (r *Records) Lineage() ([]byte, error) { return r.readTable(lineageFile) }

// SetLineage keeps table, durably.
func (r *Records) SetLineage(table []byte) error { return r.setTable(lineageFile, table) }

func (r *Records) readTable(file string) ([]byte, error) {
	b, err := readFile(r.fs, file, 64<<20)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("read the file %s: %w", file, err)
	case len(b) < tableHeader || b[0] != tableVersion || binary.LittleEndian.Uint32(b[1:]) != sum(b[tableHeader:]):
		return nil, fmt.Errorf("the file %s has a wrong version or checksum", file)
	}
	return b[tableHeader:], nil
}

func (r *Records) setTable(file string, table []byte) error {
	b := binary.LittleEndian.AppendUint32([]byte{tableVersion}, sum(table))
	return r.keep(file, append(b, table...))
}
