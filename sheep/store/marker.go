package store

import (
	"encoding/binary"
	"fmt"
	"path"

	"sheepdog/sheep/placement"
)

// A marker identifies a disk, wherever it is mounted. Its generation grows at every start,
// probe and clean stop: first on the disk, then in the disk list. So an older image of a
// disk has a smaller generation than the list. Integers are little-endian.
//
//	offset  size  field
//	     0     8  magic
//	     8     4  CRC-32C of the bytes from 12 on
//	    12     4  number of the disk
//	    16     8  id of the disk list
//	    24     8  generation
type marker struct {
	number           uint32
	list, generation uint64
}

const (
	markerFile  = ".disk"
	markerMagic = "SHEEPDSK"
	markerSize  = 32
)

// weightAttr is C Sheepdog's attribute of an object directory. It holds the bytes that
// were free at the first use, in eight little-endian bytes.
const weightAttr = "user.md.size"

func (k *disk) markerPath() string { return path.Join(k.root, markerFile) }

// readMarker returns the zero marker if the disk has no valid one.
func (k *disk) readMarker() (marker, error) {
	b, err := readFile(k.fs, k.markerPath(), 1<<10)
	if err != nil && !isMissing(err) {
		return marker{}, err
	}
	le := binary.LittleEndian
	if len(b) != markerSize || string(b[:8]) != markerMagic || le.Uint32(b[8:]) != sum(b[12:]) {
		return marker{}, nil
	}
	return marker{number: le.Uint32(b[12:]), list: le.Uint64(b[16:]), generation: le.Uint64(b[24:])}, nil
}

// advance writes the next generation into the marker, which it opens with flag. It writes
// one sector in place: that is atomic, needs no free space, and keeps the lock.
func (k *disk) advance(list uint64, flag int) error {
	le := binary.LittleEndian
	b := le.AppendUint32(append([]byte(markerMagic), 0, 0, 0, 0), k.number)
	b = le.AppendUint64(le.AppendUint64(b, list), k.generation.Load()+1)
	le.PutUint32(b[8:], sum(b[12:]))
	if err := writeSynced(k.fs, k.markerPath(), flag, b, 0); err != nil {
		return fmt.Errorf("write the marker: %w", err)
	}
	k.generation.Add(1)
	return nil
}

// advanceMarkers begins the next generation, and fails the disks that cannot record it.
func (d *Disks) advanceMarkers() error {
	if !d.catalog.Complete() {
		return nil
	}
	inParallel(d.working(), func(k *disk) {
		if err := k.advance(d.list.ID, 0); err != nil && !isFull(err) && !isShort(err) {
			k.trip(err)
		}
	})
	return d.saveDiskList()
}

// weigh gives k its place on the ring. It records the weight of a disk that has none yet.
func (d *Disks) weigh(k *disk) error {
	le := binary.LittleEndian
	b, err := k.fs.DirAttr(k.root, weightAttr)
	if err == nil && len(b) != 8 {
		b = le.AppendUint64(nil, d.usage(k).Weight())
		err = k.spares.retryIfFull(func() error { return k.fs.SetDirAttr(k.root, weightAttr, b) })
	}
	if err != nil {
		return err
	}
	k.weight = le.Uint64(b)
	k.points = placement.NewDiskPoints(k.path, k.weight)
	return nil
}
