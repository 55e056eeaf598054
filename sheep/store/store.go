// Package store keeps a node's copies of objects on its local disk.
//
// Each object is one file of fixed size, sparse where nothing was written. A
// change is applied to the file in the page cache at once; what makes it
// durable is the journal (package journal). Changes of at most 64 KiB are
// recorded there whole, so that a thousand of them cost one sync, and a flush
// costs one as well. Larger writes go only to the file, which is synced for
// them. After a crash Open replays the journal, and the journal's checkpoints
// sync the files, so that the journal stays short.
//
// The directory is that of C Sheepdog 1.0, and a store that was closed clean
// starts under either. While a store is open, and after a crash, its config
// file carries a version of the format that C refuses; what we add lies beside
// C's files under names that it ignores.
//
// Promises, besides those on the methods: creation and removal are durable
// when the Commit is, whatever the caller asked for. So is the fact that an
// object was written at all, in this epoch and lately: see Intents. A file
// under an object's name is never half made. A sync that failed is never
// repeated: a failed object answers sheep.ErrIO until it is made anew, and
// after a failure of the journal every change does.
package store

import (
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
	// DefaultMaxIntents is a compromise. A write to an object that the intent log does
	// not name waits for the journal. But when a node has left, the first flush waits
	// until all objects that the log names are compared, 10 to 20 ms for each.
	DefaultMaxIntents = 4096
	DefaultFlushAge   = 5 * time.Second
)

// Bounds of the number of files that are kept open.
const (
	minHandles = 8
	maxHandles = 32768 // each takes about 2 KiB of memory, most of it the kernel's
)

// A Config tunes a store. The zero value means the defaults.
type Config struct {
	SegmentSize int64         // bytes of a journal segment
	Segments    int           // number of journal segments
	MaxIntents  int           // objects that the intent log names
	Handles     int           // object files that are kept open; by default, and at most, a quarter of the limit of the process
	FlushAge    time.Duration // deferred writes become durable after this at the latest
	Reserve     uint64        // bytes of free space that clients' data does not get; 0 is a share of the disk
	NearFull    uint64        // bytes of free space that recovery leaves; 0 is a larger share, or twice Reserve
	Trash       time.Duration // how long deleted VDIs stay recoverable, if there is room; negative: not at all
	NoSync      bool          // never wait for the disk: a power cut may take what was answered
	Log         *slog.Logger
	FS          vfs.FS // what to use instead of the directory given to Open, for tests
}

// A Store is an open store directory: the node's Records and one Disk. Its own methods are
// those that concern both. All methods except Close may be called concurrently.
type Store struct {
	*Records
	*Disk
	*volume
	lock io.Closer
}

// Open opens the store in the directory dir, which it makes, but not its
// parents, if it is missing. It replays the journal of a store that was not
// closed clean, and adopts one of C Sheepdog.
func Open(dir string, cfg Config) (*Store, error) {
	v := &volume{fs: cfg.FS, log: cfg.Log}
	s := &Store{Records: &Records{volume: v}, Disk: newDisk(v, cfg.withDefaults()), volume: v}
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	var err error
	if s.fs == nil {
		if s.fs, err = vfs.OS(dir); err != nil {
			return nil, fmt.Errorf("open store: %w", err)
		}
	}
	if cfg.NoSync {
		s.fs = vfs.NoSync(s.fs)
	}
	s.fs = retryingFS{s.fs, s.shedFiles}
	if s.lock, err = s.fs.Lock(lockFile); err != nil {
		return nil, errors.Join(fmt.Errorf("open store %s: lock file: %w", dir, err), s.fs.Close())
	}
	if err := s.open(); err != nil {
		err = fmt.Errorf("open store %s: %w", dir, err)
		return nil, errors.Join(err, s.table.closeAll(), s.lock.Close(), s.fs.Close())
	}
	s.startJobs()
	return s, nil
}

func (c Config) withDefaults() Config {
	if c.SegmentSize == 0 {
		c.SegmentSize = journal.DefaultSegmentSize
	}
	if c.MaxIntents == 0 {
		c.MaxIntents = DefaultMaxIntents
	}
	if c.Trash == 0 {
		c.Trash = DefaultTrash
	}
	if c.Segments == 0 {
		c.Segments = journal.DefaultSegments
	}
	// The intent log may grow to twice its size, takes eight bytes for each
	// object, and must fit into a quarter of a segment.
	c.MaxIntents = max(1, min(c.MaxIntents, int(c.SegmentSize/4/8/2)-1024))
	limit := unix.Rlimit{Cur: 4096}                // if the kernel does not tell
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) // the runtime has raised the soft limit to the hard one
	c.Handles = handles(c.Handles, limit.Cur)
	if c.FlushAge == 0 {
		c.FlushAge = DefaultFlushAge
	}
	return c
}

// handles returns how many files of objects a store keeps open in a process that may
// open limit files, if want are asked for, or as many as is good if want is 0.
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
	s.openTrash()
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
	if s.era, err = s.openEra(last); err != nil {
		return err
	}
	if err := s.loadParts(last != crashed); err != nil {
		return err
	}
	another, err := s.checkNames(last)
	if another {
		err = s.resetIdentity()
	}
	if err := errors.Join(err, s.sweep()); err != nil {
		return err
	}
	if err := s.openEpochs(); err != nil {
		return err
	}
	if err := s.openComplete(last != crashed); err != nil {
		return err
	}
	s.table.expireTombstones(s.state.healed)
	if err := errors.Join(s.loadBad(last != crashed), s.loadRemovals()); err != nil {
		return err
	}
	return s.openJournal(last != crashed || another)
}

// openJournal replays the journal and starts it anew. With discard what it
// holds is void: the store was closed clean, and C may have changed it since.
func (s *Store) openJournal(discard bool) error {
	j, err := journal.Open(s.fs, journalDir, journal.Config{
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
		err = s.removeFiles(intentsFile)
	}
	if err != nil {
		return errors.Join(err, j.Close(false))
	}
	return nil
}

// SetHealed records durably what Healed returns from then on.
func (s *Store) SetHealed(healed, forced sheep.Epoch) error {
	if err := s.setState(func(c *copyState) { c.healed, c.forced = healed, forced }); err != nil {
		return err
	}
	s.table.expireTombstones(healed)
	return nil
}

// Close makes all deferred writes durable and releases the directory. With
// clean it also syncs all objects, empties the journal and gives the config
// file the version that C Sheepdog accepts; if any of that fails the directory
// is left as after a crash, which loses nothing.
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
	if err := errors.Join(s.saveState(s.state), s.saveNames()); err != nil {
		return err
	}
	if n := len(s.Staging()); n > 0 {
		s.log.Warn("strips have staged writes: C Sheepdog will refuse this store", "objects", n)
		return nil
	}
	// Version and mark appear together, or the next start would believe that C has run.
	return s.replaceFile(configFile, s.config.Append(nil), closedAttr)
}
