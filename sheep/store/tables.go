package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
)

// Each table of the cluster has a file of its name. The store does not interpret it. A format
// removes the tables that are named here, and keeps the others.
//
//	offset  size  field
//	     0     1  version
//	     1     4  CRC-32C of the table
//	     5        table
const (
	limitsFile      = "limits"
	attachmentsFile = "attachments"
	inheritedFile   = "inherited" // see Records.Inherited; four bytes, little-endian

	tableVersion = 1
	tableHeader  = 5
)

// Table returns the bytes of the last SetTable, or nil.
func (r *Records) Table(file string) ([]byte, error) {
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

// SetTable keeps a table durably.
func (r *Records) SetTable(file string, table []byte) error {
	b := binary.LittleEndian.AppendUint32([]byte{tableVersion}, sum(table))
	return r.keep(file, append(b, table...))
}
