package objfile

import (
	"encoding/binary"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/vfs"
)

// epochAttr is the extended attribute of an object's file that holds the epoch
// of the latest write, four bytes little-endian.
const epochAttr = "user.sheep.epoch"

// SetEpoch sets the write epoch of f. The next Sync makes it durable.
func SetEpoch(f vfs.File, e sheep.Epoch) error {
	return f.SetAttr(epochAttr, binary.LittleEndian.AppendUint32(nil, uint32(e)))
}

// labelAttr is the extended attribute that holds a strip's label. Integers are
// little-endian.
//
//	offset  size  field
//	     0    41  sheep.StripLabel
//	    41     8  serial number of the file
//	    49     4  era
//
// The attribute lags behind the label in memory, and the journal holds the difference. It
// never runs ahead of the data: all writes up to its applied version are durable in the
// file. So a replay skips exactly these writes.
const (
	labelAttr     = "user.sheep.strip"
	labelAttrSize = sheep.StripLabelSize + 12
)

// WriteLabel sets the label and the serial number of the strip in f. The next Sync makes them durable.
func (fa *Factory) WriteLabel(f vfs.File, label sheep.StripLabel, serial uint64) error {
	le := binary.LittleEndian
	b := label.Append(make([]byte, 0, labelAttrSize))
	return f.SetAttr(labelAttr, le.AppendUint32(le.AppendUint64(b, serial), fa.era))
}

// ReadLabel returns the label and the serial number of the strip in f. A strip of
// C Sheepdog has only its index, and the serial number 0.
func (fa *Factory) ReadLabel(f vfs.File, p drives.Part) (label sheep.StripLabel, serial uint64, err error) {
	le := binary.LittleEndian
	b, err := f.Attr(labelAttr)
	switch {
	case err != nil:
		return label, 0, err
	case b == nil, len(b) == labelAttrSize && le.Uint32(b[sheep.StripLabelSize+8:]) != fa.era:
		return sheep.StripLabel{Index: p.Index()}, 0, nil
	case len(b) != labelAttrSize || b[0] != p.Index():
		return label, 0, fmt.Errorf("%w: %x", ErrLabel, b)
	}
	return sheep.DecodeStripLabel([sheep.StripLabelSize]byte(b)), le.Uint64(b[sheep.StripLabelSize:]), nil
}

// ErrLabel means that the label of a strip cannot be decoded.
var ErrLabel = fmt.Errorf("%w: the label of the strip is damaged", sheep.ErrIO)
