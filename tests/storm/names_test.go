package storm_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
)

// A namesake creates, fills, snapshots and deletes disks of one name. Each success
// that dog reports must be true: a new disk is empty, a snapshot has its tag and data,
// and a deleted disk is gone.
type namesake struct {
	h       *harness.Hosts
	rng     *rand.Rand
	rounds  atomic.Int64 // that went well from the begin to the end
	running sync.WaitGroup
	failure string // what dog said when it failed last; of start's goroutine, then of check's

	mu   sync.Mutex
	errs []error
}

const (
	namesakeDisk = "again"
	namesakeSize = 8 << 20 // two objects
	namesakePart = 64 << 10
)

func (k *namesake) start(ctx context.Context, stop <-chan struct{}) {
	k.running.Go(func() {
		for n := 1; ctx.Err() == nil; n++ {
			select {
			case <-stop:
				return
			case <-time.After(50 * time.Millisecond): // a modest load
			}
			if err := k.round(n); err != nil {
				k.mu.Lock()
				defer k.mu.Unlock()
				k.errs = append(k.errs, fmt.Errorf("disk %d of the name: %w", n, err))
				return
			}
		}
	})
}

// dog runs dog on some host. It returns false if dog said that it failed: what came of
// that is not known.
func (k *namesake) dog(stdin []byte, args ...string) (string, bool) {
	host := k.rng.IntN(len(k.h.Nodes))
	r := k.h.Run(host, stdin, args...)
	if r.Code != 0 {
		k.failure = fmt.Sprintf("%v on host %d: status %d, %s", args, host, r.Code, r.Stderr)
	}
	return r.Stdout, r.Code == 0
}

// round is the life of one disk. It returns an error if a promise was broken, and nil if
// something failed in between.
func (k *namesake) round(n int) error {
	if !k.remove() {
		return nil
	}
	if _, ok := k.dog(nil, "vdi", "create", namesakeDisk, fmt.Sprint(namesakeSize)); !ok {
		return nil
	}
	if err := k.expect("", 0); err != nil {
		return fmt.Errorf("a new disk: %w", err)
	}
	if !k.fill(2 * n) {
		return nil
	}
	tags := k.snapshot(n)
	for _, tag := range tags {
		if err := k.expect(tag, 2*n); err != nil {
			return fmt.Errorf("snapshot %s: %w", tag, err)
		}
	}
	if !k.fill(2*n + 1) {
		return nil
	}
	if err := k.expect("", 2*n+1); err != nil {
		return fmt.Errorf("the disk: %w", err)
	}
	if len(tags) == 2 {
		k.rounds.Add(1)
	}
	return nil
}

// content is what the parts of a disk hold after fill.
func content(version int) []byte {
	return bytes.Repeat([]byte{byte(version), byte(version >> 8)}, namesakePart/2)
}

// fill writes a version into the begin of both objects.
func (k *namesake) fill(version int) bool {
	for off := 0; off < namesakeSize; off += namesakeSize / 2 {
		if _, ok := k.dog(content(version), "vdi", "write", namesakeDisk, fmt.Sprint(off), fmt.Sprint(namesakePart)); !ok {
			return false
		}
	}
	return true
}

// expect returns an error if dog reads anything but the version from the disk or from a
// snapshot of it.
func (k *namesake) expect(tag string, version int) error {
	for off := 0; off < namesakeSize; off += namesakeSize / 2 {
		args := []string{"vdi", "read", namesakeDisk, fmt.Sprint(off), fmt.Sprint(namesakePart)}
		if tag != "" {
			args = append(args, "-s", tag)
		}
		got, ok := k.dog(nil, args...)
		if ok && got != string(content(version)) {
			return fmt.Errorf("at %d: want version %d, got %d bytes that begin with % x", off, version, len(got), got[:min(8, len(got))])
		}
	}
	return nil
}

// snapshot makes two snapshots at the same time and returns the tags of those that
// dog said to have made.
func (k *namesake) snapshot(n int) []string {
	var wg sync.WaitGroup
	tags := []string{fmt.Sprintf("a%d", n), fmt.Sprintf("b%d", n)}
	hosts := k.rng.Perm(len(k.h.Nodes))
	for i, tag := range tags {
		wg.Go(func() {
			if k.h.Run(hosts[i], nil, "vdi", "snapshot", "-s", tag, namesakeDisk).Code != 0 {
				tags[i] = ""
			}
		})
	}
	wg.Wait()
	made := tags[:0]
	for _, tag := range tags {
		if tag != "" {
			made = append(made, tag)
		}
	}
	return made
}

// remove removes all that has the name. It reports whether dog said that nothing is left.
func (k *namesake) remove() bool {
	list, ok := k.dog(nil, "vdi", "list", "-r", namesakeDisk)
	if !ok {
		return false
	}
	for line := range strings.Lines(list) {
		args := []string{"vdi", "delete", namesakeDisk}
		if f := strings.Fields(line); f[0] == "s" {
			args = append(args, "-s", f[2])
		}
		if _, ok := k.dog(nil, args...); !ok {
			return false
		}
	}
	list, ok = k.dog(nil, "vdi", "list", "-r", namesakeDisk)
	return ok && strings.TrimSpace(list) == ""
}

// check runs one more round after the storm. An interrupted operation may need another
// attempt before the name is free.
func (k *namesake) check(t *testing.T) {
	t.Helper()
	if err := errors.Join(k.errs...); err != nil {
		t.Errorf("disks of the same name: %v", err)
		return
	}
	k.failure = ""
	before := k.rounds.Load()
	for n := 1 << 12; k.rounds.Load() == before; n++ {
		if err := k.round(n); err != nil || n == 1<<12+3 {
			list, _ := k.dog(nil, "vdi", "list", "-r", namesakeDisk)
			t.Errorf("after the storm disks cannot be made and deleted: %v; dog %s\n%s", err, k.failure, list)
			return
		}
		if k.rounds.Load() == before {
			t.Logf("the name is not free yet: dog %s", k.failure)
		}
	}
	if !k.remove() {
		t.Errorf("after the storm disks cannot be deleted: dog %s", k.failure)
	}
	t.Logf("%d disks of the same name", k.rounds.Load())
}

// snapshots are snapshots of a disk that is being written. They never change.
type snapshots struct {
	h       *harness.Hosts
	rng     *rand.Rand
	disk    string
	running sync.WaitGroup

	sums map[string][sha256.Size]byte // by tag; of start's goroutine, then of check's
}

// start makes a few snapshots, one after the other.
func (s *snapshots) start(ctx context.Context, stop <-chan struct{}) {
	s.running.Go(func() {
		for n := range 4 {
			select {
			case <-stop:
				return
			case <-ctx.Done():
				return
			case <-time.After(time.Duration(2+s.rng.IntN(10)) * time.Second): // a moment of the load
			}
			tag := fmt.Sprintf("s%d", n)
			if s.h.Run(s.rng.IntN(len(s.h.Nodes)), nil, "vdi", "snapshot", "-s", tag, s.disk).Code != 0 {
				continue // it may exist or not
			}
			if sum, ok := s.sum(tag); ok {
				s.sums[tag] = sum
			}
		}
	})
}

func (s *snapshots) sum(tag string) (sum [sha256.Size]byte, ok bool) {
	r := s.h.Run(s.rng.IntN(len(s.h.Nodes)), nil, "vdi", "read", "-s", tag, s.disk)
	return sha256.Sum256([]byte(r.Stdout)), r.Code == 0
}

// check reads the snapshots again.
func (s *snapshots) check(t *testing.T) {
	t.Helper()
	for tag, want := range s.sums {
		if got, ok := s.sum(tag); !ok || got != want {
			t.Errorf("snapshot %s of %s has changed, or cannot be read (%t)", tag, s.disk, ok)
		}
	}
	t.Logf("%d snapshots of a disk in use", len(s.sums))
}
