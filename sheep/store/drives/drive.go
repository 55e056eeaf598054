package drives

import (
	"cmp"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/store/latency"
	"sheepdog/sheep/store/spare"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// A Drive is one directory with object files. The home drive is "obj" in the store directory.
// Every other drive has its objects at its top, as in C Sheepdog. Our files there begin with
// a dot, so C ignores them.
type Drive struct {
	// These are set before the drive joins the store.
	FS     vfs.FS // behind the breaker
	Path   string // of the object directory, as the operator gave it
	root   string // the object directory within fs
	Number uint32 // names the drive in the catalog; never used twice
	Weight uint64 // bytes
	points placement.DiskPoints
	Spares *spare.Pool
	lock   io.Closer // of the marker; nil on the home drive

	breaker
	generation atomic.Uint64         // the marker has at least this one
	draining   atomic.Bool           // the drive takes no new files
	stuck      atomic.Pointer[error] // why the last attempt to drain the drive failed
	retired    atomic.Bool           // the failure is durable
	awaited    bool                  // the drive is absent since this start, and the replay has not ended
	closing    sync.Once

	latency latency.Gauge // of the writes of its marker

	Room atomic.Int64 // bytes that writes may take before the next look at the free space

	mu       sync.Mutex
	unsynced map[string]bool // guarded by mu; directories whose names have changed
}

// deadDrive returns a drive on which every call fails with err.
func deadDrive(err error) *Drive {
	d := new(Drive)
	d.FS = vfs.WithBreaker(nil, d)
	d.Spares = spare.New(d.FS, "", nil, func(uint64) bool { return false })
	d.failure.Store(&err)
	return d
}

// IsHome reports whether d lies in the store directory.
func (d *Drive) IsHome() bool { return d.root == storedir.ObjectDir }

// Private returns the name that one of our own directories has on d.
func (d *Drive) Private(dir string) string {
	if d.IsHome() {
		return dir
	}
	return "." + dir
}

// Active reports whether d takes new files.
func (d *Drive) Active() bool { return d.Works() && !d.draining.Load() }

// Draining reports whether the operator has unplugged d, and its objects move to other drives.
func (d *Drive) Draining() bool { return d.draining.Load() }

// SetStuck notes why the last attempt to drain d has failed, or nil. It reports whether the
// attempt before had not failed.
func (d *Drive) SetStuck(err error) (first bool) {
	if err == nil {
		d.stuck.Store(nil)
		return false
	}
	return d.stuck.Swap(&err) == nil
}

// ReportedState returns the state of d for the operator.
func (d *Drive) ReportedState() report.DiskState {
	switch {
	case !d.Works():
		return report.DiskFailed
	case d.draining.Load():
		return report.DiskDraining
	}
	return report.DiskActive
}

// Problem tells the operator why d has failed, or cannot be drained. It is empty otherwise.
func (d *Drive) Problem() string {
	if err := cmp.Or(d.failure.Load(), d.stuck.Load()); err != nil {
		return strings.Replace((*err).Error(), ErrFault.Error()+": ", "", 1)
	}
	return ""
}

// Close releases the directory, so that the operator can unmount it.
func (d *Drive) Close() {
	d.closing.Do(func() {
		if d.lock != nil {
			_ = d.lock.Close() // neither descriptor has unwritten data
		}
		if !d.IsHome() {
			_ = d.FS.Close()
		}
	})
}

// Rename renames a file. The next syncDirs makes that durable.
func (d *Drive) Rename(from, to string) error {
	err := d.FS.Rename(from, to)
	if err == nil {
		d.changed(path.Dir(from), path.Dir(to))
	}
	return err
}

// Remove removes a file. The next syncDirs makes that durable.
func (d *Drive) Remove(name string) error {
	err := d.FS.Remove(name)
	if err == nil {
		d.changed(path.Dir(name))
	}
	return err
}

func (d *Drive) changed(dirs ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.unsynced == nil {
		d.unsynced = make(map[string]bool)
	}
	for _, dir := range dirs {
		d.unsynced[dir] = true
	}
}

// syncDirs syncs the changed directories. The trash comes first, so a file that has moved
// there always has one durable name. Calls must not overlap.
func (d *Drive) syncDirs(log *slog.Logger) error {
	d.mu.Lock()
	dirs := d.unsynced
	d.unsynced = nil
	d.mu.Unlock()
	if trash := d.Private(storedir.TrashDir); dirs[trash] {
		delete(dirs, trash)
		if err := d.FS.SyncDir(trash); err != nil {
			log.Warn("a power failure may empty the trash: its directory cannot be synced", "disk", d.Path, "err", err)
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		if err := d.FS.SyncDir(dir); err != nil {
			return fmt.Errorf("sync directory %s: %w", dir, err)
		}
	}
	return nil
}
