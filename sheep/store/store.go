// Package store keeps a node's objects and records on its local drives.
//
// An object is one sparse file of fixed size: a whole copy, or one strip of an
// erasure-coded object. A write to a copy changes the page cache, or an overlay
// above it. The journal makes it durable: it records writes of up to 64 KiB whole, so many of
// them share one sync. Larger writes and streams need a sync of the file. Checkpoints sync the
// files and keep the journal short, and Open replays it after a crash. Every read verifies
// checksums (checksums.go).
//
// Objects may lie on several drives, which share the journal. Drives come and go
// while the store runs (plug.go, move.go), and a failed one costs only its objects.
//
// The directory has the layout of C Sheepdog 1.0, and C can use it after a clean stop. At
// all other times the config file carries a version that C refuses. Our additional files
// have names that C ignores.
//
// Creations and removals are durable when their Commit is, whatever the caller asked for.
// So are an object's write epoch and its entry in the intent log. The store never repeats
// a failed sync. The object then answers sheep.ErrIO until it is replaced. After a failure
// of the journal every change does.
//
// # Parts
//
// This package has what depends on the order of the journal's records. Each type uses only
// those in the rows below it, and the packages below this one.
//
//	Store                            opens, wires and closes the parts
//	repairer, driveManager           bad copies; drives that come, go and fail
//	replayer                         the start after a crash
//	reader, writer, strips, trasher  the calls on one object
//	cloner                           creation from another object
//	objects                          an object's lock, and the steps that change or replace its file
//	lazyClones                       files that still depend on their source
//	syncer                           syncs, flushes and checkpoints
//	badList                          bad objects and the writes that they have missed
//	table                            the objects in use and what is not durable of them; no I/O
package store

import (
	"cmp"
	"io"
	"log/slog"
	"time"

	"golang.org/x/sys/unix"

	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/fdcache"
	"sheepdog/sheep/store/intent"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/objfile"
	"sheepdog/sheep/store/overlay"
	"sheepdog/sheep/store/records"
	"sheepdog/sheep/store/space"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/trash"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/work"
)

// Defaults of Config.
const (
	defaultMaxIntents = 30_000 // twice as many fit into one answer to a peer
	defaultMaxOpen    = 32768  // each takes up to 6 KiB of memory
	defaultTrash      = 24 * time.Hour
	defaultFlushAge   = 5 * time.Second
)

// firstSegmentSize is the least that has room for an intent log of the default size.
const firstSegmentSize = 2 << 20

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
	SegmentSize int64         // bytes of a journal segment; by default they begin small and grow under load
	Segments    int           // number of journal segments
	MaxIntents  int           // objects that the intent log names
	Handles     int           // descriptors of objects; by default, and at most, a quarter of the limit of the process
	MaxOpen     int           // objects that are kept open, with their checksums in memory
	FlushAge    time.Duration // deferred writes become durable after this at the latest
	Reserve     uint64        // bytes that clients' data must leave free; 0 means a share of the drive
	NearFull    uint64        // bytes that recovery must leave free; 0 means a larger share, at least twice Reserve
	Trash       time.Duration // how long deleted VDIs stay recoverable, if there is room; negative: not at all
	NoSync      bool          // skip all syncs: a power cut may lose answered writes
	Disks       []string      // absolute paths of the directories for objects; none means "obj" in the store directory
	DiskErrors  int           // one of several drives fails when so many of its files have I/O errors within an hour
	Gateway     bool          // the node stores no objects, so it misses no drive
	Log         *slog.Logger
	FS          vfs.FS                            // replaces the directory given to Open, for tests
	OpenDisk    func(path string) (vfs.FS, error) // replaces vfs.Drive for further drives, for tests

	// StartWithout has the paths of drives that may be absent although the journal has writes
	// for them. The written objects then turn bad.
	StartWithout []string

	// SyncTook and CommitTook get the durations of syncs and of group commits. They may be nil.
	SyncTook, CommitTook func(time.Duration)

	firstSegment int64 // bytes with which segments begin
}

// A Store is an open store directory. All methods except Close may be called concurrently.
type Store struct {
	*records.Records
	*drives.Coded
	*reader
	*writer
	*strips
	*trasher
	*repairer
	*driveManager

	cfg         Config // set once, like all pointers
	log         *slog.Logger
	dir         *storedir.Dir
	jobs        *work.Group
	journal     *journal.Journal
	drives      *drives.Set
	table       *table
	bad         *badList
	syncer      *syncer
	objects     *objects
	space       *space.Budget
	trash       *trash.Bin
	lock        io.Closer
	descriptors *fdcache.Cache
	overlays    *overlay.Pool

	path   string // of the store directory
	vitals vitals
}

// Types of the parts that callers see.
type (
	// A Copy describes the file that Install makes.
	Copy = objfile.Copy
	// Info is what the store knows of an object without reading it.
	Info = objfile.Info
	// A Capacity has the size, the free space and the marks of the drives.
	Capacity = space.Capacity
	// A Tick is a time of the intent log's logical clock.
	Tick = intent.Tick
	// A TrashKey names an object in the trash.
	TrashKey = trash.Key
	// A Trashed is an object in the trash.
	Trashed = trash.Entry
)

// withDefaults completes c for a store on a file system of total bytes.
func (c Config) withDefaults(total uint64) Config {
	if c.MaxIntents == 0 {
		c.MaxIntents = defaultMaxIntents
	}
	c.MaxOpen = cmp.Or(c.MaxOpen, defaultMaxOpen)
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.Trash == 0 {
		c.Trash = defaultTrash
	}
	if c.Segments == 0 {
		c.Segments = journal.DefaultSegments
	}
	fixed := c.SegmentSize != 0
	c.SegmentSize = journal.FitSegment(c.SegmentSize, c.Segments, total)
	if c.firstSegment = c.SegmentSize; !fixed {
		c.firstSegment = min(c.SegmentSize, firstSegmentSize)
	}
	// The intent log may grow to twice its size, takes eight bytes for each
	// object, and must fit into a quarter of a segment.
	c.MaxIntents = max(1, min(c.MaxIntents, int(c.firstSegment/4/8/2)-1024))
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

// journalSize returns the bytes of all segments when they have grown.
func (c Config) journalSize() int64 { return int64(c.Segments) * c.SegmentSize }
