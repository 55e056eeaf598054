package drives

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/store/vfs"
)

// A store with several drives outlives the failure of all but one. The objects of a failed
// drive are lost: they stay in the catalog and answer sheep.ErrIO, until recovery replaces
// them on another drive. So the node never reports a lost object as absent.
//
// The drive may return. Those of its files count again that the catalog still names, except
// the files that have missed a change. These are on the list of bad objects, and the store keeps
// their records. A whole copy that lacks only its checksums goes into the drive's
// backlog instead (absent.go).

// A drive fails when Config.MaxErrors of its files have had I/O errors within errorWindow.
const (
	defaultMaxErrors = 8
	errorWindow      = time.Hour
)

var (
	// ErrFault marks the faults of one drive that the store outlives.
	ErrFault     = fmt.Errorf("%w: fault of a drive", sheep.ErrIO)
	errNoDrive   = fmt.Errorf("%w: no drive of this node works: mount them again, and restart the node", sheep.ErrIO)
	errUnplugged = errors.New("the drive was unplugged")
)

// Fault hides the identity of cause, so that no caller takes it for a missing object.
func Fault(cause error) error {
	if errors.Is(cause, ErrFault) {
		return cause
	}
	return fmt.Errorf("%w: %v", ErrFault, cause)
}

// Classify gives an error of the file system its error of package sheep.
// Callers take sheep.ErrIO for a damaged
// copy, so a lack of space, descriptors or memory must map to another error.
func Classify(err error) error {
	switch {
	case errors.Is(err, sheep.ErrIO), errors.Is(err, sheep.ErrNoSpace):
		return err
	case vfs.IsMissing(err):
		return fmt.Errorf("%w: %w", sheep.ErrNoObject, err)
	case vfs.IsShort(err):
		return fmt.Errorf("%w: %w", sheep.ErrAgain, err)
	case vfs.IsFull(err):
		return fmt.Errorf("%w: %w", sheep.ErrNoSpace, err)
	}
	return fmt.Errorf("%w: %w", sheep.ErrIO, err)
}

// A breaker counts the errors of a drive. It implements vfs.Breaker.
type breaker struct {
	limit    int             // set once, like the next two
	isolated func() bool     // whether the store can outlive the drive
	wake     chan<- struct{} // told when the drive fails

	failure atomic.Pointer[error] // never cleared: a drive that returns gets a new breaker

	counting sync.Mutex
	faults   map[string]time.Time // guarded by counting; the last error of each file
}

// Works reports whether the drive has not failed.
func (b *breaker) Works() bool { return b.failure.Load() == nil }

// Tripped implements vfs.Breaker.
func (b *breaker) Tripped() error {
	if err := b.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// Observe implements vfs.Breaker. It counts files, so one bad sector never fails a drive.
func (b *breaker) Observe(name string, err error) error {
	if !b.isolated() || vfs.IsFull(err) || vfs.IsShort(err) ||
		sheep.IsAny(err, io.EOF, os.ErrNotExist, os.ErrClosed, vfs.ErrLocked, errors.ErrUnsupported, syscall.E2BIG, syscall.ERANGE) {
		return cmp.Or(b.Tripped(), err)
	}
	b.counting.Lock()
	defer b.counting.Unlock()
	if b.faults == nil {
		b.faults = make(map[string]time.Time)
	}
	maps.DeleteFunc(b.faults, func(_ string, at time.Time) bool { return time.Since(at) > errorWindow })
	if b.faults[name] = time.Now(); len(b.faults) >= b.limit {
		b.trip(fmt.Errorf("%d files have had errors, the last: %w", len(b.faults), err))
	}
	return Fault(err)
}

// trip fails the drive. It takes no lock and does not wait.
func (b *breaker) trip(cause error) {
	if b.failure.CompareAndSwap(nil, new(Fault(cause))) {
		wait.Signal(b.wake)
	}
}

// NotMissing turns a missing directory into sheep.ErrIO, and fails one of several drives.
// Callers would otherwise take it for a missing object.
func (b *breaker) NotMissing(err error) error {
	switch {
	case !vfs.IsMissing(err):
		return err
	case b.isolated():
		b.trip(err)
		return b.Tripped()
	}
	return fmt.Errorf("%w: %v", sheep.ErrIO, err)
}

// GiveUp fails d unless err is nil. It returns err only if the store cannot outlive d.
func (s *Set) GiveUp(d *Drive, err error) error {
	if err == nil || !s.Several() {
		return err
	}
	d.trip(err)
	return nil
}

// recordFailures makes new failures of drives durable. It precedes every write of the
// catalog and the end of every checkpoint.
func (s *Set) recordFailures() error {
	failed := s.MembersWhere(func(d *Drive) bool { return !d.Works() && !d.retired.Load() })
	if len(s.Working()) == 0 { // the journal keeps its records for the drive that returns
		return fmt.Errorf("%w (%s: %s)", errNoDrive, s.Members()[0].Path, s.Members()[0].Problem())
	}
	for _, d := range failed {
		s.logFailure(d)
		if err := s.AddToBacklog(d.Number, s.cfg.Objects.Condemn(d)); err != nil {
			return err
		}
		d.retired.Store(true)
	}
	if err := s.cfg.Objects.SaveCondemned(); err != nil {
		return err
	}
	if len(failed) == 0 {
		return nil
	}
	return s.saveList()
}

func (s *Set) logFailure(d *Drive) {
	s.log.Error("a drive has failed, and this node fetches its objects anew: repair it and run dog node md plug, or run dog node md unplug",
		"disk", d.Path, "err", d.Problem())
}
