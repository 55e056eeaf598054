package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
)

// limitsFile holds the cluster's table of I/O limits. The store does not interpret it.
//
//	offset  size  field
//	     0     1  version
//	     1     4  CRC-32C of the table
//	     5        table
const (
	limitsFile    = "limits"
	limitsVersion = 1
	limitsHeader  = 5
)

// Limits returns the bytes of the last SetLimits, or nil.
func (r *Records) Limits() ([]byte, error) {
	b, err := readFile(r.fs, limitsFile, 64<<20)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("read the file %s: %w", limitsFile, err)
	case len(b) < limitsHeader || b[0] != limitsVersion || binary.LittleEndian.Uint32(b[1:]) != sum(b[limitsHeader:]):
		return nil, fmt.Errorf("the file %s has a wrong version or checksum", limitsFile)
	}
	return b[limitsHeader:], nil
}

// SetLimits keeps table, durably.
func (r *Records) SetLimits(table []byte) error {
	b := binary.LittleEndian.AppendUint32([]byte{limitsVersion}, sum(table))
	return r.keep(limitsFile, append(b, table...))
}
