package drives

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"os"
	"path"
	"time"

	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/store/latency"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/work"
)

// A marker identifies a drive, wherever it is mounted. Its generation grows at every start,
// probe and clean stop: first on the drive, then in the drive list. So an older image of a
// drive has a smaller generation than the list. Integers are little-endian.
//
//	offset  size  field
//	     0     8  magic
//	     8     4  CRC-32C of the bytes from 12 on
//	    12     4  number of the drive
//	    16     8  id of the drive list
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

// markerAttr holds a backup of the marker. It is an attribute of StaleDir, so it vanishes
// when somebody empties the drive.
const markerAttr = "user.sheep.disk"

// weightAttr is C Sheepdog's attribute of an object directory. It holds the bytes that
// were free at the first use, in eight little-endian bytes.
const weightAttr = "user.md.size"

func (d *Drive) markerPath() string { return path.Join(d.root, markerFile) }

// readMarker returns the marker, or else its backup, or else the zero marker.
func (d *Drive) readMarker() (m marker, backup bool, err error) {
	b, err := vfs.ReadFile(d.FS, d.markerPath(), 1<<10)
	if m = decodeMarker(b); m.list != 0 || vfs.IgnoreMissing(err) != nil {
		return m, false, err
	}
	b, err = d.FS.DirAttr(path.Join(d.root, storedir.StaleDir), markerAttr)
	return decodeMarker(b), true, vfs.IgnoreMissing(err)
}

// restoreMarker durably makes a lost marker anew.
func (d *Drive) restoreMarker(m marker) error {
	return cmp.Or(vfs.WriteSynced(d.FS, d.markerPath(), os.O_CREATE|os.O_TRUNC, m.encode(), 0), d.FS.SyncDir(d.root))
}

// advance writes the next generation into the marker, which it opens with flag. It writes
// one sector in place: that is atomic, needs no free space, and keeps the lock.
func (d *Drive) advance(list uint64, flag int) error {
	b := marker{number: d.Number, list: list, generation: d.generation.Load() + 1}.encode()
	if err := vfs.WriteSynced(d.FS, d.markerPath(), flag, b, 0); err != nil {
		return fmt.Errorf("write the marker: %w", err)
	}
	// A backup that lags makes the drive look like an older image, which is safe.
	_ = d.FS.SetDirAttr(path.Join(d.root, storedir.StaleDir), markerAttr, b)
	d.generation.Add(1)
	return nil
}

// probeWrites is how often a probe writes the marker. A drive whose rate is limited lets a single
// write pass at once, so only the last one counts.
const probeWrites = 3

// probe is advance that also measures the latency of d. It stops at a slow write.
func (d *Drive) probe(list uint64) error {
	began := time.Now()
	err := d.advance(list, 0)
	same := marker{number: d.Number, list: list, generation: d.generation.Load()}.encode()
	for n := 1; err == nil && n < probeWrites && time.Since(began) < latency.SlowWrite; n++ {
		began = time.Now()
		err = vfs.WriteSynced(d.FS, d.markerPath(), 0, same, 0)
	}
	if err == nil {
		d.latency.Add(time.Since(began))
	}
	return err
}

// AdvanceMarkers begins the next generation, and fails the drives that cannot record it.
func (s *Set) AdvanceMarkers() error {
	if !s.Several() {
		return nil
	}
	work.Each(s.Working(), func(d *Drive) {
		if err := d.probe(s.list.ID); err != nil && !vfs.IsFull(err) && !vfs.IsShort(err) {
			d.trip(err)
		}
	})
	return s.saveList()
}

// weigh gives d its place on the ring. It records the weight of a drive that has none yet.
func (s *Set) weigh(d *Drive) error {
	le := binary.LittleEndian
	b, err := d.FS.DirAttr(d.root, weightAttr)
	if err == nil && len(b) != 8 {
		b = le.AppendUint64(nil, s.firstWeight(d))
		err = d.Spares.RetryIfFull(func() error { return d.FS.SetDirAttr(d.root, weightAttr, b) })
	}
	if err != nil {
		return err
	}
	d.Weight = le.Uint64(b)
	d.points = placement.NewDiskPoints(d.Path, d.Weight)
	return nil
}

func (m marker) encode() []byte {
	le := binary.LittleEndian
	b := le.AppendUint32(append([]byte(markerMagic), 0, 0, 0, 0), m.number)
	b = le.AppendUint64(le.AppendUint64(b, m.list), m.generation)
	le.PutUint32(b[8:], storedir.Sum(b[12:]))
	return b
}

// decodeMarker returns the zero marker unless b is a valid one.
func decodeMarker(b []byte) marker {
	le := binary.LittleEndian
	if len(b) != markerSize || string(b[:8]) != markerMagic || le.Uint32(b[8:]) != storedir.Sum(b[12:]) {
		return marker{}
	}
	return marker{number: le.Uint32(b[12:]), list: le.Uint64(b[16:]), generation: le.Uint64(b[24:])}
}
