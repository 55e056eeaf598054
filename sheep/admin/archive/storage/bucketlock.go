package storage

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// A writer locks a bucket by creating a file in lockDir and then listing that directory.
// Of two writers at least one sees the other's file, and gives up. So the server needs no
// conditional writes.
//
// The holder rewrites its file regularly. Other writers judge its age by the server's
// clock alone. The holder stops trusting its lock well before they ignore it.
const (
	lockDir = "locks"

	renewEvery    = 30 * time.Second
	leaseTime     = 3 * time.Minute // the holder trusts a renewal for so long
	staleAfter    = 5 * time.Minute // other writers respect it for so long
	unlockTimeout = 5 * time.Second
)

var errLockLost = errors.New("the lock of the archive could not be renewed in time: run the command again")

// A lease is a held lock.
type lease struct {
	name    string
	expires atomic.Int64 // nanoseconds since 1970; the wall clock also runs during a suspend
	stop    context.CancelFunc
	renewer sync.WaitGroup
}

func (b *bucket) Lock(ctx context.Context) error {
	if b.lease != nil {
		return nil
	}
	renewing, stop := context.WithCancel(context.WithoutCancel(ctx))
	l := &lease{name: lockDir + "/" + rand.Text(), stop: stop}
	l.extend(time.Now())
	b.lease = l
	err := b.renew(ctx, l)
	if err == nil {
		err = b.checkRivals(ctx, l.name)
	}
	if err != nil {
		b.Close() // a file that stays becomes stale
		return err
	}
	l.renewer.Go(func() {
		for {
			select {
			case <-time.After(renewEvery):
				b.renew(renewing, l) // after too many failures guard reports the loss
			case <-renewing.Done():
				return
			}
		}
	})
	return nil
}

// LockByFreeing relies on the quota to keep other writers out: a server that has just refused
// this writer's lock refuses theirs too. So it asks again before each removal.
func (b *bucket) LockByFreeing(ctx context.Context, keep func(string) bool) error {
	var names []string
	if err := b.list(ctx, blobDir, func(name string, _ time.Time) {
		if garbage(name, keep) {
			names = append(names, name)
		}
	}); err != nil {
		return err
	}
	for i := 0; ; i++ {
		err := b.Lock(ctx)
		if !errors.Is(err, ErrFull) {
			return err
		}
		if i == len(names) {
			return stillListed(err)
		}
		rival := ""
		if err := b.list(ctx, lockDir, func(name string, _ time.Time) { rival = name }); err != nil {
			return err
		}
		if rival != "" { // only a file of its own would tell this writer the server's time
			return fmt.Errorf("%w; if it was killed, remove %s from the bucket", ErrBusy, b.prefix+rival)
		}
		if err := b.remove(ctx, names[i]); err != nil {
			return err
		}
	}
}

// renew writes the lock file. It never revives an expired lease, because another writer
// may have come and gone.
func (b *bucket) renew(ctx context.Context, l *lease) error {
	sent := time.Now()
	if err := l.guard(ctx, func(ctx context.Context) error { return b.Put(ctx, l.name, []byte("locked\n")) }); err != nil {
		return err
	}
	if l.left() <= 0 {
		return errLockLost
	}
	l.extend(sent)
	return nil
}

// checkRivals fails if another writer has a live lock. It removes stale locks.
func (b *bucket) checkRivals(ctx context.Context, own string) error {
	locks := make(map[string]time.Time)
	if err := b.list(ctx, lockDir, func(name string, written time.Time) { locks[name] = written }); err != nil {
		return err
	}
	now, ok := locks[own]
	if !ok {
		return errors.New("the server does not list a file that it has just stored, so it cannot lock an archive")
	}
	delete(locks, own)
	for name, written := range locks {
		if left := staleAfter - now.Sub(written); left > 0 {
			return fmt.Errorf("%w; if it was killed, its lock ends in %v", ErrBusy, left.Round(time.Second))
		}
		if err := b.remove(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// Close releases the lock.
func (b *bucket) Close() error {
	l := b.lease
	if l == nil {
		return nil
	}
	b.lease = nil
	l.stop()
	l.renewer.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), unlockTimeout)
	defer cancel()
	return b.remove(ctx, l.name)
}

func (l *lease) extend(from time.Time) { l.expires.Store(from.Add(leaseTime).UnixNano()) }

func (l *lease) left() time.Duration { return time.Until(time.Unix(0, l.expires.Load())) }

// guard runs a request that only the holder may send, and cancels it when the lease ends.
func (l *lease) guard(ctx context.Context, request func(context.Context) error) error {
	left := l.left()
	if left <= 0 {
		return errLockLost
	}
	ctx, cancel := context.WithTimeoutCause(ctx, left, errLockLost)
	defer cancel()
	return request(ctx)
}
