// Package qos holds the clients of a disk to the disk's limit, through however many
// gateways they come.
//
// Each limited disk has one token bucket in the cluster. A hash of the disk's name chooses
// the member that keeps it, the arbiter. A gateway takes tokens from the arbiter in small
// batches, and spends them on its requests in the order of their arrival. So one busy
// gateway gets the whole limit, and several share it evenly.
//
// A limit never fails a request. A gateway that cannot reach the arbiter uses its own
// bucket for a while. A disk without a limit costs no lock and no message.
package qos

import (
	"context"
	"maps"
	"math/rand/v2"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/cluster"
)

const (
	// minBatch bounds the messages to an arbiter: about 100 a second for a saturated disk.
	minBatch = 10 * time.Millisecond

	// maxBatch makes a large request take its tokens in steps. Other gateways get their
	// share between the steps, and a changed limit applies from the next step on.
	maxBatch = 100 * time.Millisecond

	// maxDelay bounds the delay that an arbiter can impose for one batch.
	maxDelay = time.Minute

	arbiterTimeout = time.Second     // for the answer of an arbiter
	arbiterRetry   = 5 * time.Second // until a gateway asks a failed arbiter again
)

// A Cluster provides the limits and the members. *cluster.Cluster implements it.
type Cluster interface {
	View() *cluster.View
	Incarnation() sheep.Incarnation
}

// Arbiters calls Limiter.Take on other nodes.
type Arbiters interface {
	TakeTokens(ctx context.Context, arbiter sheep.Node, name string, t sheep.Tokens) (time.Duration, error)
}

// A Limiter enforces the limits on one node. It is safe for concurrent use.
type Limiter struct {
	cluster  Cluster
	arbiters Arbiters
	waited   func(name string, d time.Duration)
	lifted   chan struct{} // closed by Lift

	mu    sync.Mutex
	disks map[string]*disk // guarded by mu
}

// A disk is a node's state of one limited disk.
type disk struct {
	iops, bandwidth bucket // guarded by Limiter.mu

	queue      chan struct{} // a semaphore of one, which serves its waiters in order
	credit     sheep.Tokens  // guarded by queue; taken and not spent
	aloneUntil time.Time     // guarded by queue; the gateway asks no arbiter before this time
}

// New returns a Limiter. It calls waited whenever the requests of a disk have stood still
// for lack of tokens.
func New(c Cluster, arbiters Arbiters, waited func(name string, d time.Duration)) *Limiter {
	return &Limiter{cluster: c, arbiters: arbiters, waited: waited, lifted: make(chan struct{}), disks: make(map[string]*disk)}
}

// Limited reports whether the disk has a limit.
func (l *Limiter) Limited(name string) bool { return l.limit(name) != sheep.Limit{} }

func (l *Limiter) limit(name string) sheep.Limit { return l.cluster.View().Limits.ByName[name] }

// Lift ends all present and future waits, so that they do not delay a stop. Call it once.
func (l *Limiter) Lift() { close(l.lifted) }

// Wait returns when the limit of the disk allows a request of n bytes. The only error is
// the cause of ctx.
func (l *Limiter) Wait(ctx context.Context, name string, n uint32) error {
	if !l.Limited(name) {
		return nil
	}
	d := l.disk(name)
	select {
	case d.queue <- struct{}{}:
		defer func() { <-d.queue }()
		return l.pay(ctx, name, d, n)
	case <-l.lifted:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// pay takes tokens until the credit of d covers the request. The caller holds d.queue.
func (l *Limiter) pay(ctx context.Context, name string, d *disk, n uint32) error {
	for {
		cost := l.limit(name).Cost(n)
		want := sheep.Tokens{IOPS: batch(cost.IOPS - d.credit.IOPS), Bandwidth: batch(cost.Bandwidth - d.credit.Bandwidth)}
		if want == (sheep.Tokens{}) {
			// Credit that was saved for a large request must not become a burst under a higher limit.
			d.credit.IOPS = min(d.credit.IOPS-cost.IOPS, minBatch)
			d.credit.Bandwidth = min(d.credit.Bandwidth-cost.Bandwidth, minBatch)
			return nil
		}
		delay := l.ask(ctx, name, d, want)
		select {
		case <-time.After(delay):
		case <-l.lifted:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		l.waited(name, delay)
		d.credit.IOPS += want.IOPS
		d.credit.Bandwidth += want.Bandwidth
	}
}

// batch returns how many tokens a gateway takes at once if so many are missing.
func batch(missing time.Duration) time.Duration {
	if missing <= 0 {
		return 0
	}
	return min(max(missing, minBatch), maxBatch)
}

// ask takes tokens from the arbiter, and returns the delay after which they are valid.
func (l *Limiter) ask(ctx context.Context, name string, d *disk, want sheep.Tokens) time.Duration {
	own := l.Take(name, want) // keeps this node's bucket drained, in case it has to stand in
	arbiter := arbiterOf(name, l.cluster.View().Members)
	if arbiter.Incarnation == l.cluster.Incarnation() || time.Now().Before(d.aloneUntil) {
		return own
	}
	asking, cancel := context.WithTimeout(ctx, arbiterTimeout)
	defer cancel()
	delay, err := l.arbiters.TakeTokens(asking, arbiter.Node, name, want)
	if err != nil {
		if ctx.Err() == nil {
			d.aloneUntil = time.Now().Add(arbiterRetry)
		}
		return own
	}
	return min(max(delay, own), maxDelay)
}

// arbiterOf chooses by rendezvous hashing, so a join or a leave moves few buckets.
func arbiterOf(name string, members []cluster.Member) (arbiter cluster.Member) {
	var best uint64
	for _, m := range members {
		if score := rand.NewPCG(uint64(placement.HashName(name)), uint64(m.Incarnation)).Uint64(); score >= best {
			arbiter, best = m, score
		}
	}
	return arbiter
}

// Take takes tokens from this node's bucket of a disk, and returns the delay after which
// they are valid. It does not wait.
func (l *Limiter) Take(name string, t sheep.Tokens) time.Duration {
	limit := l.limit(name)
	if limit == (sheep.Limit{}) {
		return 0
	}
	d, now := l.disk(name), time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(d.iops.take(now, t.IOPS, limit.Burst), d.bandwidth.take(now, t.Bandwidth, limit.Burst))
}

// disk returns the state of a disk. Before it adds one, it forgets the disks without a limit.
func (l *Limiter) disk(name string) *disk {
	l.mu.Lock()
	defer l.mu.Unlock()
	d := l.disks[name]
	if d == nil {
		maps.DeleteFunc(l.disks, func(name string, _ *disk) bool { return !l.Limited(name) })
		d = &disk{queue: make(chan struct{}, 1)}
		l.disks[name] = d
	}
	return d
}

// A bucket is a token bucket. Tokens are time, so its only state is the moment at which it
// was or will be empty. The zero bucket is full.
type bucket struct{ empty time.Time }

// take removes n tokens from a bucket that holds at most burst. It returns how long the
// bucket stays overdrawn.
func (b *bucket) take(now time.Time, n, burst time.Duration) time.Duration {
	if n == 0 {
		return 0
	}
	if full := now.Add(-burst); b.empty.Before(full) {
		b.empty = full
	}
	b.empty = b.empty.Add(min(n, maxBatch))
	return max(b.empty.Sub(now), 0)
}
