package blockdev

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
)

// A Session ties one shared Disk to the cluster. Shared never calls two of its methods at once.
type Session interface {
	// Open opens the Disk. If the first user is a writer, Locker.Lock has run before.
	Open(ctx context.Context) (*Disk, error)
}

// A Locker is a Session that takes the VDI lock for its writers, as a client outside the
// daemon does.
type Locker interface {
	// Lock takes the VDI lock, if the cluster has locks. After an error it holds none.
	Lock(ctx context.Context) error
	// Unlock gives the lock back. head is the Disk's last known VDI, or 0 if Open failed.
	Unlock(ctx context.Context, head sheep.VDIID) error
}

// Shared is the set of disks that the users of one front door have open. Users with the
// same key share one Disk: they see one map, and a flush by one covers the writes of
// all. The zero value is ready for concurrent use.
type Shared[K comparable, S Session] struct {
	mu      sync.Mutex
	entries map[K]*entry[S] // guarded by mu; only those with references
	closed  atomic.Bool
}

// An entry serializes opening and closing for one key. Both wait for the cluster, and
// must not hold up other disks.
type entry[S Session] struct {
	refs    int           // guarded by Shared.mu; handles, and calls of Open
	sem     chan struct{} // of capacity 1; guards current and the counts of all its instances
	current *instance[S]  // the one that new users get, or nil
}

// An instance is one open Disk. A key has several while users cling to a replaced disk.
type instance[S Session] struct {
	disk    *Disk
	session S
	users   int
	writers int // of the users; the session has the lock while there is one
}

func (in *instance[S]) locker() Locker { return any(in.session).(Locker) }

// A User is a connection or an open file that wants a disk.
type User struct {
	Caller *sheep.Caller // as for Disk.For; may be nil
	Writes bool          // the Session, which must be a Locker, is to hold the lock for this user
}

// A Handle is one user's share of a Disk. The user calls Close of the Handle, once, and
// never that of the Disk.
type Handle[S Session] struct {
	*Disk
	Session S

	entry    *entry[S]
	instance *instance[S]
	write    bool
	unref    func()
}

// Open returns a handle of the disk with the key. It uses session only if that disk is
// not open yet, or has been deleted. It fails as the Session
// does, and with ErrClosed after Close.
func (s *Shared[K, S]) Open(ctx context.Context, key K, session S, u User) (_ *Handle[S], err error) {
	e, unref := s.ref(key)
	defer func() {
		if err != nil {
			unref()
		}
	}()
	if err := e.acquire(ctx); err != nil {
		return nil, err
	}
	defer e.release()
	if s.closed.Load() { // under sem, so that Close misses no writer
		return nil, ErrClosed
	}
	if err := e.revalidate(ctx, u); err != nil {
		return nil, err
	}
	in := cmp.Or(e.current, &instance[S]{session: session})
	if err := in.join(ctx, u); err != nil {
		return nil, err
	}
	e.current = in
	return &Handle[S]{Disk: in.disk.For(u.Caller), Session: in.session, entry: e, instance: in, write: u.Writes, unref: unref}, nil
}

// ref returns the entry of key, which stays in the set until unref.
func (s *Shared[K, S]) ref(key K) (e *entry[S], unref func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.entries == nil {
		s.entries = make(map[K]*entry[S])
	}
	if e = s.entries[key]; e == nil {
		e = &entry[S]{sem: make(chan struct{}, 1)}
		s.entries[key] = e
	}
	e.refs++
	return e, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if e.refs--; e.refs == 0 {
			delete(s.entries, key)
		}
	}
}

func (e *entry[S]) acquire(ctx context.Context) error {
	select {
	case e.sem <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (e *entry[S]) release() { <-e.sem }

// revalidate refreshes the current instance, or leaves it to its users if it is of no
// use to a new one.
func (e *entry[S]) revalidate(ctx context.Context, u User) error {
	if e.current == nil {
		return nil
	}
	err := e.current.disk.For(u.Caller).Refresh(ctx)
	if errors.Is(err, sheep.ErrNoVDI) {
		e.current = nil
		return nil
	}
	return err
}

// join adds a user. The first writer takes the lock before the inode is read, and so
// sees all that the former holder has done.
func (in *instance[S]) join(ctx context.Context, u User) (err error) {
	locks := u.Writes && in.writers == 0
	if locks {
		if err := in.locker().Lock(ctx); err != nil {
			return err
		}
	}
	var head sheep.VDIID
	if in.disk == nil {
		in.disk, err = in.session.Open(ctx)
	} else if locks {
		head, err = in.disk.VDI().ID, in.disk.For(u.Caller).Refresh(ctx)
	}
	switch {
	case err != nil && locks:
		return errors.Join(err, in.locker().Unlock(ctx, head))
	case err != nil:
		return err
	case u.Writes:
		in.writers++
	}
	in.users++
	return nil
}

// Close ends the use of the handle, even if it fails. The last writer flushes and gives
// the lock back; the last user closes the Disk.
func (h *Handle[S]) Close(ctx context.Context) (err error) {
	e, in := h.entry, h.instance
	defer h.unref()
	e.sem <- struct{}{} // not with ctx: the counts must drop in any case
	defer e.release()
	unlocks := h.write && in.writers == 1
	if h.write && in.writers > 0 { // 0 after Shared.Close
		in.writers--
	}
	if in.users--; in.users == 0 {
		if e.current == in {
			e.current = nil
		}
		err = in.disk.For(nil).Close(ctx)
	} else if unlocks {
		err = in.disk.For(nil).Flush(ctx)
	}
	if unlocks {
		err = errors.Join(err, in.locker().Unlock(ctx, in.disk.VDI().ID))
	}
	return err
}

// Close flushes the disks that have writers, and gives their locks back, though handles
// are still open. The Sessions must refuse later writes of these handles.
func (s *Shared[K, S]) Close(ctx context.Context) error {
	s.closed.Store(true)
	s.mu.Lock()
	entries := slices.Collect(maps.Values(s.entries))
	s.mu.Unlock()
	errs := make([]error, len(entries))
	var wg sync.WaitGroup
	for i, e := range entries {
		wg.Go(func() { errs[i] = e.stopWriters(ctx) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (e *entry[S]) stopWriters(ctx context.Context) error {
	if err := e.acquire(ctx); err != nil {
		return fmt.Errorf("wait for a volume that is being opened or closed: %w", err)
	}
	defer e.release()
	in := e.current
	if in == nil || in.writers == 0 {
		return nil
	}
	in.writers = 0
	err := in.disk.For(nil).Flush(ctx)
	return errors.Join(err, in.locker().Unlock(ctx, in.disk.VDI().ID))
}
