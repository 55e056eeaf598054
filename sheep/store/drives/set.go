// Package drives keeps the set of directories in which a node stores objects.
//
// A Set knows its members, which of them has the file of each object, and under which name. It
// makes these names durable. It never opens an object's content, and it knows neither the journal
// nor the objects in use: what it needs from them is in the interfaces Objects and Trash.
//
// A drive is recognised by its marker, wherever it is mounted (marker.go). The list of members
// and the catalog lie in the store directory. So a drive that fails or is absent costs only its
// objects, and the node still knows which these are (failure.go, absent.go).
package drives

import (
	"cmp"
	"log/slog"
	"math"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/store/catalog"
	"sheepdog/sheep/store/fdcache"
	"sheepdog/sheep/store/spare"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// A Config describes the drives of a store.
type Config struct {
	Home         string   // the path of the home drive
	Paths        []string // the drives on the command line
	StartWithout []string // may be absent although the journal has writes for them
	Gateway      bool     // the node stores no objects
	MaxErrors    int      // files with I/O errors that fail one of several drives; 0 for the default

	Open        func(path string) (vfs.FS, error) // opens any drive but the home drive
	Descriptors *fdcache.Cache
	Objects     Objects
	Trash       Trash
	Log         *slog.Logger
}

// Objects are the objects in use. They must learn of a drive's failure before it is durable.
type Objects interface {
	// Condemn makes the objects bad that the failed drive d has lost changes of. It returns
	// those that lack only their checksums.
	Condemn(d *Drive) Backlog
	// SaveCondemned makes the list of bad objects durable, if it has changed.
	SaveCondemned() error
	// OrFail makes the store refuse all changes, unless err is nil. It returns their error.
	OrFail(err error) error
}

// A Trash keeps removed objects on the drives.
type Trash interface {
	// Load finds the trash of a drive that joins the set.
	Load(d *Drive)
	// Bytes returns the space that the trash takes on d.
	Bytes(d *Drive) uint64
	// Reclaim frees n bytes of d if it can, and reports whether it has freed any.
	Reclaim(d *Drive, n uint64) bool
	// Empty removes the files of the trash from d.
	Empty(d *Drive) error
}

// A Set is the drives of one store. Its methods may be called concurrently, but the caller
// serialises those that change the members.
type Set struct {
	Catalog *catalog.Catalog // set once, like the next five

	dir     *storedir.Dir
	cfg     Config
	log     *slog.Logger
	nowhere *Drive // has the objects without a file
	gone    *Drive // has the lost objects of drives that have left

	listMu  sync.Mutex // guards list, and changes of current
	list    driveList
	current atomic.Pointer[[]*Drive] // the members
	several atomic.Bool
	tree    atomic.Bool // the layout

	names      dirSync       // of the object directories and the catalog
	catalogDue atomic.Bool   // the next SyncNames writes the catalog of a store with one drive too
	temps      atomic.Uint64 // numbers temporary files
	coded      Coded
	failures   chan struct{} // buffered
}

// NewSet returns a set without members. Assemble finds them.
func NewSet(dir *storedir.Dir, cfg Config) *Set {
	cfg.MaxErrors = cmp.Or(cfg.MaxErrors, defaultMaxErrors)
	s := &Set{Catalog: catalog.New(), dir: dir, cfg: cfg, log: cfg.Log, failures: make(chan struct{}, 1)}
	s.nowhere, s.gone = deadDrive(os.ErrNotExist), deadDrive(Fault(errUnplugged))
	s.gone.Number = math.MaxUint32
	s.current.Store(new([]*Drive))
	s.names.sync, s.coded.drives = s.commitNames, s
	return s
}

// Close releases the directories of all members.
func (s *Set) Close() {
	for _, d := range s.Members() {
		d.Close()
	}
}

// Several reports whether the store has a drive list, even if only one drive is left.
func (s *Set) Several() bool { return s.several.Load() }

// Home returns the home drive, or nil if it is no member.
func (s *Set) Home() *Drive { return s.MemberAt(s.cfg.Home) }

// Coded returns the strips of attributes on the drives.
func (s *Set) Coded() *Coded { return &s.coded }

// Failures returns a channel that has a value after a drive has failed.
func (s *Set) Failures() <-chan struct{} { return s.failures }

// open opens the directory at name. See vfs.Drive for a missing one.
func (s *Set) open(name string) (*Drive, error) {
	d := &Drive{Path: name, root: storedir.ObjectDir, Spares: s.dir.Spares}
	d.limit, d.isolated, d.wake = s.cfg.MaxErrors, s.Several, s.failures
	if name == s.cfg.Home {
		d.FS = s.cfg.Descriptors.Wrap(vfs.WithBreaker(s.dir.FS, d))
		return d, nil
	}
	fs, err := s.cfg.Open(name)
	if err != nil {
		return nil, err
	}
	d.FS, d.root = s.cfg.Descriptors.Wrap(vfs.WithBreaker(fs, d)), "."
	d.Spares = spare.New(d.FS, d.Private(storedir.SpareDir), s.log.With("disk", name), func(n uint64) bool { return s.cfg.Trash.Reclaim(d, n) })
	return d, nil
}

// Members returns the drives of the store, the failed ones included. The slice never changes.
func (s *Set) Members() []*Drive { return *s.current.Load() }

// MembersWhere returns the members that match.
func (s *Set) MembersWhere(match func(*Drive) bool) []*Drive {
	return slices.DeleteFunc(slices.Clone(s.Members()), func(d *Drive) bool { return !match(d) })
}

// Working returns the drives that have not failed.
func (s *Set) Working() []*Drive { return s.MembersWhere((*Drive).Works) }

// preferred returns the drives for a new file of id, the best first. Draining drives take
// files only if all others have failed.
func (s *Set) preferred(id sheep.ObjectID) []*Drive {
	drives := s.MembersWhere((*Drive).Active)
	if len(drives) == 0 {
		drives = s.Working()
	}
	slices.SortFunc(drives, func(a, b *Drive) int { return cmp.Compare(a.points.Distance(id), b.points.Distance(id)) })
	return drives
}

// OnAny calls try with the drives for a new file of id, until one is neither full nor
// faulty.
func (s *Set) OnAny(id sheep.ObjectID, try func(*Drive) error) error {
	err := errNoDrive
	for _, d := range s.preferred(id) {
		if err = try(d); !sheep.IsAny(err, ErrFault, sheep.ErrNoSpace) {
			break
		}
	}
	return err
}

// Choose is OnAny that returns the drive for which admit has returned nil.
func (s *Set) Choose(id sheep.ObjectID, admit func(*Drive) error) (chosen *Drive, err error) {
	err = s.OnAny(id, func(d *Drive) error {
		chosen = d
		return admit(d)
	})
	return chosen, err
}
