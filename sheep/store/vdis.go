package store

import (
	"bytes"
	"encoding/gob"
	"fmt"
	"slices"

	"sheepdog/sheep"
)

// A starting cluster learns its VDIs from their inodes. If all copies of an inode are lost, or
// on absent disks, it would give the VDI's name and number to a new VDI. So a store
// describes its inodes in the store directory too. The file "vdis" holds a gob of
// []sheep.VDI, followed by its CRC-32C in four little-endian bytes.
const vdisFile = "vdis"

// SaveVDIs durably records the VDIs of table whose inodes the store has, if they have
// changed.
func (d *Disks) SaveVDIs(table func() []sheep.VDI) error {
	vdis := slices.DeleteFunc(table(), func(v sheep.VDI) bool { return !d.catalogued(sheep.InodeObject(v.ID)) })
	d.listMu.Lock()
	defer d.listMu.Unlock()
	if saved, _ := d.SavedVDIs(); len(vdis) == 0 || slices.Equal(vdis, saved) {
		return nil
	}
	var b bytes.Buffer
	if err := gob.NewEncoder(&b).Encode(vdis); err != nil {
		return err
	}
	return d.replaceFile(vdisFile, appendSum(b.Bytes()))
}

// SavedVDIs returns what SaveVDIs has recorded last. Their inodes may have changed or gone since.
func (d *Disks) SavedVDIs() (vdis []sheep.VDI, err error) {
	b, err := readFile(d.fs, vdisFile, 1<<30)
	if err != nil {
		return nil, ignoreMissing(err)
	}
	if b, ok := cutSum(b); !ok || gob.NewDecoder(bytes.NewReader(b)).Decode(&vdis) != nil {
		return nil, fmt.Errorf("the file %q is damaged", vdisFile)
	}
	return vdis, nil
}
