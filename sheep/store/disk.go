package store

import (
	"cmp"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"path"
	"slices"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/store/vfs"
)

// A disk is one directory with object files. The home disk is "obj" in the store directory.
// Every other disk has its objects at its top, as in C Sheepdog. Our files there begin with
// a dot, so C ignores them.
type disk struct {
	// These are set before the disk joins the store.
	fs     vfs.FS // behind the breaker
	path   string // of the object directory, as the operator gave it
	root   string // the object directory within fs
	number uint32 // names the disk in the catalog; never used twice
	weight uint64 // bytes
	points placement.DiskPoints
	spares *spares
	lock   io.Closer // of the marker; nil on the home disk

	breaker
	generation atomic.Uint64         // the marker has at least this one
	draining   atomic.Bool           // the disk takes no new files
	stuck      atomic.Pointer[error] // why the last attempt to drain the disk failed
	retired    atomic.Bool           // the failure is durable
	awaited    bool                  // the disk is absent since this start, and the replay has not ended
	closing    sync.Once

	room atomic.Int64 // bytes that writes may take before the next look at the free space

	mu       sync.Mutex
	unsynced map[string]bool // guarded by mu; directories whose names have changed
}

// deadDisk returns a disk on which every call fails with err.
func deadDisk(err error) *disk {
	k := &disk{spares: &spares{trash: func(uint64) bool { return false }}}
	k.fs = vfs.WithBreaker(nil, k)
	k.spares.fs = k.fs
	k.failure.Store(&err)
	return k
}

// openDisk opens the directory at name. See vfs.Drive for a missing one.
func (d *Disks) openDisk(name string) (*disk, error) {
	k := &disk{path: name, root: objectDir, spares: &d.spares}
	k.limit, k.isolated, k.wake = d.cfg.DiskErrors, d.several.Load, d.failures
	k.fs = d.descriptors.Wrap(vfs.WithBreaker(d.fs, k))
	if name == d.homePath {
		return k, nil
	}
	fs, err := d.cfg.OpenDisk(name)
	if err != nil {
		return nil, err
	}
	k.fs, k.root = d.descriptors.Wrap(vfs.WithBreaker(d.wrapFS(fs), k)), "."
	k.spares = &spares{fs: k.fs, dir: k.private(spareDir), log: d.log.With("disk", name)}
	k.spares.trash = func(n uint64) bool { return d.reclaimTrash(k, n) }
	return k, nil
}

func (k *disk) isHome() bool { return k.root == objectDir }

// private returns the name that one of our own directories has on k.
func (k *disk) private(dir string) string {
	if k.isHome() {
		return dir
	}
	return "." + dir
}

// close releases the directory, so that the operator can unmount it.
func (k *disk) close() {
	k.closing.Do(func() {
		if k.lock != nil {
			_ = k.lock.Close() // neither descriptor has unwritten data
		}
		if !k.isHome() {
			_ = k.fs.Close()
		}
	})
}

// rename renames a file. The next syncDirs makes that durable.
func (k *disk) rename(from, to string) error {
	err := k.fs.Rename(from, to)
	if err == nil {
		k.changed(path.Dir(from), path.Dir(to))
	}
	return err
}

// remove removes a file. The next syncDirs makes that durable.
func (k *disk) remove(name string) error {
	err := k.fs.Remove(name)
	if err == nil {
		k.changed(path.Dir(name))
	}
	return err
}

func (k *disk) changed(dirs ...string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.unsynced == nil {
		k.unsynced = make(map[string]bool)
	}
	for _, dir := range dirs {
		k.unsynced[dir] = true
	}
}

// syncDirs syncs the changed directories. The trash comes first, so a file that has moved
// there always has one durable name. Calls must not overlap.
func (k *disk) syncDirs(log *slog.Logger) error {
	k.mu.Lock()
	dirs := k.unsynced
	k.unsynced = nil
	k.mu.Unlock()
	if trash := k.private(trashDir); dirs[trash] {
		delete(dirs, trash)
		if err := k.fs.SyncDir(trash); err != nil {
			log.Warn("a power failure may empty the trash: its directory cannot be synced", "disk", k.path, "err", err)
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		if err := k.fs.SyncDir(dir); err != nil {
			return fmt.Errorf("sync directory %s: %w", dir, err)
		}
	}
	return nil
}

// members returns the disks of the store, the failed ones included. The slice never changes.
func (d *Disks) members() []*disk { return *d.set.Load() }

func (d *Disks) membersWhere(match func(*disk) bool) []*disk {
	return slices.DeleteFunc(slices.Clone(d.members()), func(k *disk) bool { return !match(k) })
}

// working returns the disks that have not failed.
func (d *Disks) working() []*disk { return d.membersWhere((*disk).works) }

// active reports whether k takes new files.
func (k *disk) active() bool { return k.works() && !k.draining.Load() }

// preferred returns the disks for a new file of id, the best first. Draining disks take
// files only if all others have failed.
func (d *Disks) preferred(id sheep.ObjectID) []*disk {
	disks := d.membersWhere((*disk).active)
	if len(disks) == 0 {
		disks = d.working()
	}
	slices.SortFunc(disks, func(a, b *disk) int { return cmp.Compare(a.points.Distance(id), b.points.Distance(id)) })
	return disks
}

// onAnyDisk calls try with the disks for a new file of id, until one is neither full nor
// faulty.
func (d *Disks) onAnyDisk(id sheep.ObjectID, try func(*disk) error) error {
	err := errNoDisk
	for _, k := range d.preferred(id) {
		if err = try(k); !sheep.IsAny(err, errDisk, sheep.ErrNoSpace) {
			break
		}
	}
	return err
}

// choose is onAnyDisk that returns the disk for which admit has returned nil.
func (d *Disks) choose(id sheep.ObjectID, admit func(*disk) error) (chosen *disk, err error) {
	err = d.onAnyDisk(id, func(k *disk) error {
		chosen = k
		return admit(k)
	})
	return chosen, err
}
