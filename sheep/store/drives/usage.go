package drives

import (
	"errors"
	"slices"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/store/catalog"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/work"
)

// Used returns the bytes that objects take on each drive, by its number. It looks only at the files
// of changing, and at those that the catalog has not measured.
func (s *Set) Used(changing map[sheep.ObjectID]struct{}) map[uint32]uint64 {
	used := s.Catalog.Used(changing)
	for id := range changing {
		if d, name := s.Locate(id); d.Works() {
			n, _ := d.FS.Used(name) // the file may just have gone
			used[d.Number] += n
		}
	}
	return used
}

// Measure records the space of the object's file in the catalog, if that lacks it. The file must be
// durable, and the caller holds the object's mutex.
func (s *Set) Measure(id sheep.ObjectID) {
	if e, _ := s.Catalog.Lookup(id); e.Measured() {
		return
	}
	if d, name := s.Locate(id); d.Works() {
		if n, err := d.FS.Used(name); err == nil {
			s.Catalog.Measure(id, n)
		}
	}
}

// Empty returns the objects whose files a crash has left with the size 0.
func (s *Set) Empty() (empty []sheep.ObjectID, err error) {
	unsynced := s.Catalog.Select(func(_ sheep.ObjectID, e catalog.Entry) bool { return !e.Durable() })
	var mu sync.Mutex
	err = wait.Each(unsynced, work.Workers, func(id sheep.ObjectID) error {
		f, _, err := s.OpenNamed(id)
		size := int64(-1)
		if err == nil {
			size, err = f.Size()
			err = errors.Join(err, f.Close())
		}
		if err == nil && size == 0 {
			mu.Lock()
			defer mu.Unlock()
			empty = append(empty, id)
		}
		if vfs.IsShort(err) {
			return err
		}
		return nil // whoever uses the object next meets the error
	})
	slices.Sort(empty)
	return empty, err
}

// Usage describes d, on which objects take used bytes.
func (s *Set) Usage(d *Drive, used uint64) report.Disk {
	u := report.Disk{Path: d.Path, State: d.ReportedState(), Problem: d.Problem()}
	if u.State == report.DiskFailed {
		u.Lost = len(s.ObjectsOn(d))
		return u
	}
	_, free, err := d.FS.Space()
	if err != nil {
		s.log.Error("the space that is free is not known", "disk", d.Path, "err", err)
	}
	for _, dir := range []string{storedir.SpareDir, storedir.JournalDir} {
		n, _ := d.FS.Used(d.Private(dir)) // either may be missing
		u.Overhead += n
	}
	u.Used, u.Free = used, free+s.cfg.Trash.Bytes(d)
	return u
}

// firstWeight returns the bytes that d would have free without the store. It looks at every file.
func (s *Set) firstWeight(d *Drive) uint64 {
	var used uint64
	for _, dir := range d.objectDirs(s.tree.Load()) {
		n, _ := d.FS.Used(dir) // a drive that cannot tell fails at its next step
		used += n
	}
	return s.Usage(d, used).Weight()
}

// Latencies describes the working drives outside the store directory.
func (s *Set) Latencies() (all report.Latencies) {
	for _, d := range s.Working() {
		if !d.IsHome() {
			all = append(all, d.Latency())
		}
	}
	return all
}

// Latency says how quickly d writes its marker.
func (d *Drive) Latency() report.Latency {
	mean, slow := d.latency.Read()
	return report.Latency{Path: d.Path, Sync: mean, Slow: slow}
}
