package store

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/catalog"
	"sheepdog/sheep/store/fdcache"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/overlay"
	"sheepdog/sheep/store/vfs"
)

// Disks hold objects: whole copies and strips. They log their changes in the journal of the
// node's Records, and know nothing else of them. All methods may be called concurrently.
type Disks struct {
	*volume
	cfg     Config // set once, like the next three
	journal *journal.Journal
	era     uint32
	started bool // the replay is over

	homePath string      // of the home disk; set once, like the next two
	nowhere  *disk       // has the objects without a file
	gone     *disk       // has the lost objects of disks that have left
	tree     atomic.Bool // the layout
	changing sync.Mutex  // serialises changes of the members; taken before the gate
	listMu   sync.Mutex  // guards list, and changes of set and of vdisFile
	list     diskList
	several  atomic.Bool             // the store has a disk list, even if only one disk is left
	set      atomic.Pointer[[]*disk] // the members

	table       table
	catalog     *catalog.Catalog
	descriptors *fdcache.Cache
	overlays    *overlay.Pool
	staging     staging
	spills      spills
	trash       trash
	coded       codedAttrs
	names       dirSync     // of the object directories and the catalog
	catalogDue  atomic.Bool // the next syncNames writes the catalog of a store with one disk too
	badFile     sync.Mutex  // serialises changes of the list of bad objects

	checkpointing atomic.Uint64 // the last record that a checkpoint has begun to free
	temps         atomic.Uint64 // numbers temporary files
	copying       atomic.Int64  // bytes that running Installs will take
	objectSyncs   atomic.Uint64 // so far
	through       atomic.Bool   // WriteThrough has ended all deferring
	writes        [251]vdiWrites

	// The state of the background jobs.
	moves      moves
	clones     lazyClones
	unreadable idQueue
	failures   chan struct{}             // buffered; a disk has failed
	removed    atomic.Bool               // the object directory is gone
	lookup     atomic.Pointer[time.Time] // when the running probe began; nil between probes
	deferred   atomic.Bool               // flushLoop has deferred writes to flush
	wake       chan struct{}             // buffered; wakes flushLoop
	stop       chan struct{}             // closed by stopJobs
	jobs       sync.WaitGroup
}

func newDisks(v *volume, dir string, cfg Config) *Disks {
	d := &Disks{volume: v, cfg: cfg, wake: make(chan struct{}, 1), stop: make(chan struct{})}
	if cfg.OpenDisk == nil {
		d.cfg.OpenDisk = func(name string) (vfs.FS, error) { return vfs.Drive(name, dir) }
	}
	d.table.init(cfg)
	d.descriptors, d.overlays = fdcache.New(cfg.Handles), overlay.NewPool(overlaySize)
	d.staging.strips = make(map[sheep.ObjectID]*strip)
	d.catalog, d.homePath = catalog.New(), filepath.Join(dir, objectDir)
	d.nowhere, d.gone = deadDisk(os.ErrNotExist), deadDisk(diskFault(errUnplugged))
	d.gone.number = math.MaxUint32
	d.set.Store(new([]*disk))
	d.failures, d.moves.wake, d.unreadable.ready = make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
	d.clones.wake = make(chan struct{}, 1)
	d.names.sync = d.commitNames
	d.trash.init(cfg.Trash)
	return d
}

// restore brings the objects up to the end of j and makes them durable. latest is the
// node's newest epoch. The spill files come first, because records in the journal may
// apply their staged writes.
func (d *Disks) restore(j *journal.Journal, afterCrash bool, latest sheep.Epoch) error {
	d.journal, d.table.journal = j, j
	for _, k := range d.working() {
		if err := d.applyBacklog(k); err != nil && k.works() {
			return fmt.Errorf("disk %s: %w", k.path, err)
		}
	}
	err := d.loadSpills()
	if err == nil {
		err = d.replay()
	}
	if err == nil {
		err = d.stopAwaiting()
	}
	if err == nil && afterCrash {
		err = d.sweepEmpty()
	}
	if err == nil {
		err = d.syncCatalog()
	}
	if err != nil {
		return err
	}
	return d.loadIntents(latest) // also after a crash, which may have interrupted a clean stop
}

func (d *Disks) startJobs() {
	d.fillSpares()
	d.jobs.Go(d.flushLoop)
	d.jobs.Go(func() { d.overlays.Run(d.stop) })
	d.jobs.Go(d.trashLoop)
	d.jobs.Go(d.failureLoop)
	d.jobs.Go(d.moveLoop)
	d.jobs.Go(d.cloneLoop)
	if d.several.Load() {
		d.moves.request()
	}
	d.repeat(probeEvery, d.probe)
	d.repeat(probeEvery, d.saveNewEntries)
	d.repeat(sealEvery, d.sealAll)
}

// repeat runs job once per period until stopJobs. It skips a period while the disk hangs.
func (d *Disks) repeat(period time.Duration, job func()) {
	d.jobs.Go(func() {
		tick := time.NewTicker(period)
		defer tick.Stop()
		for {
			select {
			case <-d.stop:
				return
			case <-tick.C:
			}
			if d.journal.Stalled() < time.Second && d.enter() == nil {
				job()
				d.leave()
			}
		}
	})
}

// pause waits, and returns false if the jobs are to stop.
func (d *Disks) pause(period time.Duration) bool {
	select {
	case <-d.stop:
		return false
	case <-time.After(period):
		return true
	}
}

// signal wakes the job that waits on the buffered channel wake.
func signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// orFail fails the store unless err is nil. Every later change returns the error.
func (d *Disks) orFail(err error) error {
	if err == nil {
		return nil
	}
	return d.journal.Fail(err)
}

func (d *Disks) closeDisks() {
	for _, k := range d.members() {
		k.close()
	}
}

func (d *Disks) stopJobs() {
	close(d.stop)
	d.jobs.Wait()
}

// detach makes the objects and the intent log independent of the journal.
func (d *Disks) detach(latest sheep.Epoch) error {
	d.syncChecksums(anyObject)
	d.commitIfStarted() // the checkpoint may read the records
	if err := errors.Join(d.checkpoint(d.journal.Last()), d.journal.Err()); err != nil {
		return err
	}
	if err := errors.Join(d.quarantine(), d.advanceMarkers(), d.syncCatalog()); err != nil {
		return err
	}
	return d.saveIntents(latest)
}
