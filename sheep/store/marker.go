package store

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"os"
	"path"

	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/store/vfs"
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

// markerAttr holds a backup of the marker. It is an attribute of staleDir, so it vanishes
// when somebody empties the disk.
const markerAttr = "user.sheep.disk"

// weightAttr is C Sheepdog's attribute of an object directory. It holds the bytes that
// were free at the first use, in eight little-endian bytes.
const weightAttr = "user.md.size"

func (k *disk) markerPath() string { return path.Join(k.root, markerFile) }

// readMarker returns the marker, or else its backup, or else the zero marker.
func (k *disk) readMarker() (m marker, backup bool, err error) {
	b, err := readFile(k.fs, k.markerPath(), 1<<10)
	if m = decodeMarker(b); m.list != 0 || ignoreMissing(err) != nil {
		return m, false, err
	}
	b, err = k.fs.DirAttr(path.Join(k.root, staleDir), markerAttr)
	return decodeMarker(b), true, ignoreMissing(err)
}

// restoreMarker durably makes a lost marker anew.
func (k *disk) restoreMarker(m marker) error {
	return cmp.Or(writeSynced(k.fs, k.markerPath(), os.O_CREATE|os.O_TRUNC, m.encode(), 0), k.fs.SyncDir(k.root))
}

// advance writes the next generation into the marker, which it opens with flag. It writes
// one sector in place: that is atomic, needs no free space, and keeps the lock.
func (k *disk) advance(list uint64, flag int) error {
	b := marker{number: k.number, list: list, generation: k.generation.Load() + 1}.encode()
	if err := writeSynced(k.fs, k.markerPath(), flag, b, 0); err != nil {
		return fmt.Errorf("write the marker: %w", err)
	}
	// A backup that lags makes the disk look like an older image, which is safe.
	_ = k.fs.SetDirAttr(path.Join(k.root, staleDir), markerAttr, b)
	k.generation.Add(1)
	return nil
}

// advanceMarkers begins the next generation, and fails the disks that cannot record it.
func (d *Disks) advanceMarkers() error {
	if !d.several.Load() {
		return nil
	}
	inParallel(d.working(), func(k *disk) {
		if err := k.advance(d.list.ID, 0); err != nil && !vfs.IsFull(err) && !isShort(err) {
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

func (m marker) encode() []byte {
	le := binary.LittleEndian
	b := le.AppendUint32(append([]byte(markerMagic), 0, 0, 0, 0), m.number)
	b = le.AppendUint64(le.AppendUint64(b, m.list), m.generation)
	le.PutUint32(b[8:], sum(b[12:]))
	return b
}

// decodeMarker returns the zero marker unless b is a valid one.
func decodeMarker(b []byte) marker {
	le := binary.LittleEndian
	if len(b) != markerSize || string(b[:8]) != markerMagic || le.Uint32(b[8:]) != sum(b[12:]) {
		return marker{}
	}
	return marker{number: le.Uint32(b[12:]), list: le.Uint64(b[16:]), generation: le.Uint64(b[24:])}
}
