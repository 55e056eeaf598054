package store

import (
	"encoding/binary"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/store/vfs"
)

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

func (d *Disks) writeLabel(f vfs.File, label sheep.StripLabel, serial uint64) error {
	le := binary.LittleEndian
	b := label.Append(make([]byte, 0, labelAttrSize))
	return f.SetAttr(labelAttr, le.AppendUint32(le.AppendUint64(b, serial), d.era))
}

// readLabel returns the label and the serial number of the strip in f. A strip of
// C Sheepdog has only its index, and the serial number 0.
func (d *Disks) readLabel(f vfs.File, p part) (label sheep.StripLabel, serial uint64, err error) {
	le := binary.LittleEndian
	b, err := f.Attr(labelAttr)
	switch {
	case err != nil:
		return label, 0, err
	case b == nil, len(b) == labelAttrSize && le.Uint32(b[sheep.StripLabelSize+8:]) != d.era:
		return sheep.StripLabel{Index: p.index()}, 0, nil
	case len(b) != labelAttrSize || b[0] != p.index():
		return label, 0, fmt.Errorf("%w: %x", errLabel, b)
	}
	return sheep.DecodeStripLabel([sheep.StripLabelSize]byte(b)), le.Uint64(b[sheep.StripLabelSize:]), nil
}

var errLabel = fmt.Errorf("%w: the label of the strip is damaged", sheep.ErrIO)

// saveLabel brings the attribute of a strip up to date. The next Sync makes it durable.
func (d *Disks) saveLabel(f *objectFile) error {
	st := f.strip
	st.saving.Lock()
	defer st.saving.Unlock()
	label := st.currentLabel()
	if label == st.saved {
		return nil
	}
	if label.Applied != st.saved.Applied { // a replay repairs neither data nor checksums of these writes
		if err := errors.Join(d.saveChecksums(f), f.Sync()); err != nil {
			return err
		}
	}
	if err := f.disk.spares.retryIfFull(func() error { return d.writeLabel(f, label, st.serial) }); err != nil {
		return err
	}
	st.saved = label
	return nil
}
