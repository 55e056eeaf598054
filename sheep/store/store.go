// Package store keeps a node's objects and records on its local disks.
//
// An object is one sparse file of fixed size: a whole copy, or one strip of an
// erasure-coded object (strip.go). A write to a copy changes the page cache, or an overlay
// above it. The journal makes it durable: it records writes of up to 64 KiB whole, so many of
// them share one sync. Larger writes and streams need a sync of the file. Checkpoints sync the
// files and keep the journal short, and Open replays it after a crash. Every read verifies
// checksums (checksums.go).
//
// Objects may lie on several disks (disk.go), which share the journal. Disks come and go
// while the store runs (plug.go, move.go), and a failed one costs only its objects
// (failure.go).
//
// The directory has the layout of C Sheepdog 1.0, and C can use it after a clean stop. At
// all other times the config file carries a version that C refuses. Our additional files
// have names that C ignores.
//
// Creations and removals are durable when their Commit is, whatever the caller asked for.
// So are an object's write epoch and its entry in the intent log. The store never repeats
// a failed sync. The object then answers sheep.ErrIO until it is replaced. After a failure
// of the journal every change does.
package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"golang.org/x/sys/unix"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/vfs"
)

// Defaults of Config.
const (
	defaultMaxIntents = 30_000 // twice as many fit into one answer to a peer
	defaultMaxOpen    = 32768  // each takes up to 6 KiB of memory
	defaultFlushAge   = 5 * time.Second
)

// overlaySize is the memory for small overwrites, in bytes. Twice as much saves less than a
// microsecond more for each write.
const overlaySize = 32 << 20

// Bounds of the number of descriptors for objects.
const (
	minHandles = 8
	maxHandles = defaultMaxOpen
)

// A Config tunes a store. The zero value means the defaults.
type Config struct {
	SegmentSize int64         // bytes of a journal segment; a small disk gets smaller ones
	Segments    int           // number of journal segments
	MaxIntents  int           // objects that the intent log names
	Handles     int           // descriptors of objects; by default, and at most, a quarter of the limit of the process
	MaxOpen     int           // objects that are kept open, with their checksums in memory
	FlushAge    time.Duration // deferred writes become durable after this at the latest
	Reserve     uint64        // bytes that clients' data must leave free; 0 means a share of the disk
	NearFull    uint64        // bytes that recovery must leave free; 0 means a larger share, at least twice Reserve
	Trash       time.Duration // how long deleted VDIs stay recoverable, if there is room; negative: not at all
	NoSync      bool          // skip all syncs: a power cut may lose answered writes
	Disks       []string      // absolute paths of the directories for objects; none means "obj" in the store directory
	DiskErrors  int           // one of several disks fails when so many of its files have I/O errors within an hour
	Gateway     bool          // the node stores no objects, so it misses no disk
	Log         *slog.Logger
	FS          vfs.FS                            // replaces the directory given to Open, for tests
	OpenDisk    func(path string) (vfs.FS, error) // replaces vfs.Drive for further disks, for tests

	// StartWithout has the paths of disks that may be absent although the journal has writes
	// for them. The written objects then turn bad.
	StartWithout []string

	// SyncTook and CommitTook get the durations of syncs and of group commits. They may be nil.
	SyncTook, CommitTook func(time.Duration)
}

// A Store is an open store directory: the node's Records and Disks. Its own methods are
// those that concern both. All methods except Close may be called concurrently.
type Store struct {
	*Records
	*Disks
	*volume
	lock io.Closer
}

// Open opens the store in dir. It makes a missing directory, but not its parents. It
// replays the journal after a crash, and adopts a store of C Sheepdog.
func Open(dir string, cfg Config) (*Store, error) {
	v := &volume{fs: cfg.FS, log: cfg.Log}
	s := &Store{Records: &Records{volume: v}, volume: v}
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	var err error
	if s.fs == nil {
		if s.fs, err = vfs.OS(dir); err != nil {
			return nil, fmt.Errorf("open store: %w", err)
		}
	}
	total, _, err := s.fs.Space()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open store %s: %w", dir, err), s.fs.Close())
	}
	s.Disks = newDisks(v, dir, cfg.withDefaults(total))
	s.fs = s.wrapFS(s.fs)
	if s.lock, err = s.fs.Lock(lockFile); err != nil {
		return nil, errors.Join(fmt.Errorf("open store %s: lock file: %w", dir, err), s.fs.Close())
	}
	if err := s.open(); err != nil {
		err = fmt.Errorf("open store %s: %w", dir, err)
		s.closeDisks()
		return nil, errors.Join(err, s.table.closeAll(), s.lock.Close(), s.fs.Close())
	}
	s.started = true
	if err := s.plugConfigured(); err != nil {
		return nil, errors.Join(fmt.Errorf("open store %s: %w", dir, err), s.Close(true))
	}
	s.startJobs()
	return s, nil
}

// wrapFS applies the configuration to the store directory or to a disk.
func (d *Disks) wrapFS(fs vfs.FS) vfs.FS {
	fs = vfs.TimeSyncs(fs, d.cfg.SyncTook)
	if d.cfg.NoSync {
		fs = vfs.NoSync(fs)
	}
	return retryingFS{fs, d.shedFiles}
}

// withDefaults completes c for a store on a file system of total bytes.
func (c Config) withDefaults(total uint64) Config {
	if c.MaxIntents == 0 {
		c.MaxIntents = defaultMaxIntents
	}
	c.MaxOpen = cmp.Or(c.MaxOpen, defaultMaxOpen)
	c.DiskErrors = cmp.Or(c.DiskErrors, defaultDiskErrors)
	if c.Trash == 0 {
		c.Trash = defaultTrash
	}
	if c.Segments == 0 {
		c.Segments = journal.DefaultSegments
	}
	c.SegmentSize = journal.FitSegment(c.SegmentSize, c.Segments, total)
	// The intent log may grow to twice its size, takes eight bytes for each
	// object, and must fit into a quarter of a segment.
	c.MaxIntents = max(1, min(c.MaxIntents, int(c.SegmentSize/4/8/2)-1024))
	limit := unix.Rlimit{Cur: 4096}                // if the kernel does not tell
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) // the runtime has raised the soft limit to the hard one
	c.Handles = handles(c.Handles, limit.Cur)
	if c.FlushAge == 0 {
		c.FlushAge = defaultFlushAge
	}
	return c
}

// handles returns how many descriptors the objects get if the process may open limit files. A
// want of 0 means the default.
func handles(want int, limit uint64) int {
	if want == 0 {
		want = maxHandles
	}
	return max(minHandles, int(min(uint64(want), limit/4)))
}

// open does the work of Open once the lock is held.
func (s *Store) open() error {
	if err := s.openSpares(); err != nil {
		return err
	}
	version, err := s.openConfig()
	if err != nil {
		return err
	}
	if err := s.checkLayout(s.config.Store); err != nil {
		return err
	}
	last, err := s.findLastUse(version)
	if err != nil {
		return err
	}
	if err := errors.Join(s.openEpochs(), s.openInherited()); err != nil {
		return err
	}
	if err := s.assemble(last, s.latest); err != nil {
		return err
	}
	if s.era, err = s.openEra(last); err != nil {
		return err
	}
	if err := errors.Join(s.sweep(), s.settleCodedAttrs(last)); err != nil {
		return err
	}
	if err := s.openComplete(last); err != nil {
		return err
	}
	s.table.expireTombstones(s.state.healed)
	if err := errors.Join(s.loadBad(last), s.loadRemovals()); err != nil {
		return err
	}
	return s.openJournal(last != crashed)
}

// openJournal replays and starts the journal. With discard it drops the records, because C
// may have changed the objects since.
func (s *Store) openJournal(discard bool) error {
	j, err := journal.Open(s.fs, journalDir, journal.Config{
		CommitTook:  s.cfg.CommitTook,
		SegmentSize: s.cfg.SegmentSize,
		Segments:    s.cfg.Segments,
		Head:        s.intentRecords,
		Checkpoint:  s.checkpoint,
		Log:         s.log,
	}, discard)
	if err != nil {
		return err
	}
	s.Records.journal = j
	err = s.restore(j, !discard, s.latest)
	if err == nil {
		err = j.Start()
	}
	// The new version locks C out, and makes the next start replay the journal. Until then
	// that start needs the file of intents.
	if err == nil {
		err = s.saveConfig(s.config, openVersion)
	}
	if err == nil {
		err = s.removeFiles(intentsFile, namesFile)
	}
	if err != nil {
		return errors.Join(err, j.Close(false))
	}
	return nil
}

// SetHealed durably records the epochs that Healed returns, and expires tombstones.
func (s *Store) SetHealed(healed, forced sheep.Epoch) error {
	if err := s.setState(func(c *copyState) { c.healed, c.forced = healed, forced }); err != nil {
		return err
	}
	s.table.expireTombstones(healed)
	return nil
}

// Close makes all deferred writes durable and releases the directory. With clean it also
// syncs all objects and empties the journal. C Sheepdog then accepts the store, unless
// the log says why not. A failure leaves the directory as a crash does.
func (s *Store) Close(clean bool) error {
	s.stopJobs()
	s.gate.Lock()
	defer s.gate.Unlock()
	s.closed = true
	var err error
	if clean {
		err = s.closeClean()
	} else {
		err = errors.Join(s.flush(context.Background(), anyObject), s.Records.journal.Close(false))
	}
	s.closeDisks()
	err = errors.Join(err, s.table.closeAll(), s.lock.Close(), s.fs.Close())
	if err != nil {
		return fmt.Errorf("close store: %w", err)
	}
	return nil
}

// closeClean leaves the directory as C expects it. The version comes last:
// until then the journal is still ours to replay.
func (s *Store) closeClean() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.detach(s.latest)
	if err := errors.Join(err, s.Records.journal.Close(err == nil)); err != nil {
		return err
	}
	if err := s.saveState(s.state); err != nil {
		return err
	}
	if reason := s.unfitForC(); reason != "" {
		s.log.Warn(reason + ": C Sheepdog will refuse this store")
		return nil
	}
	// Version and mark appear together, or the next start would believe that C has run.
	return s.replaceFile(configFile, s.config.Append(nil), closedAttr)
}
