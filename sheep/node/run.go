package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

const (
	// stopTimeout bounds the first two steps of a stop together. They would never end if
	// the network is down.
	stopTimeout = 5 * time.Second

	// drainTimeout bounds the first of these steps, the end of the service for clients.
	drainTimeout = 3 * time.Second

	// releaseTimeout bounds the wait for releases, which must leave the flush its time.
	releaseTimeout = time.Second

	// syncTimeout bounds the wait for this node's own disk.
	syncTimeout = 30 * time.Second

	// logTimeout bounds the wait for the cluster's log.
	logTimeout = 5 * time.Second

	// intactTimeout bounds the time in which the store is closed and the node has not left.
	intactTimeout = time.Second

	// quietTimeout bounds the wait for the other gateways during a shutdown. The cluster
	// expels a hung gateway much sooner.
	quietTimeout = time.Minute
)

// run runs all parts until ctx ends, the cluster wants the node to stop, or
// one of them fails. Then it stops them in this order:
//
//  1. The node answers the client requests that it has read; clients repeat the others.
//     It keeps serving other nodes, because their requests and its own depend on each other.
//  2. The gateway flushes its VDIs and gives them up.
//  3. In a cluster shutdown, the node waits until no gateway serves clients. Otherwise
//     it switches its store to write-through, and closes it for requests.
//  4. The node leaves the cluster.
//  5. The node stops serving other nodes. The caller closes the store.
//
// A node that has failed skips the first three steps.
func (n *node) run(ctx context.Context, ready func()) error {
	exporting, stopExporting := context.WithCancel(context.Background())
	serving, stopServing := context.WithCancel(context.Background())
	member, leave := context.WithCancel(context.Background())
	inner, stopInner := context.WithCancelCause(context.Background())
	var exports, sockets, membership, back sync.WaitGroup
	var socketErr, exportErr, memberErr error
	sockets.Go(func() {
		socketErr = n.doors.native.Serve(serving, n.doors.listeners...)
		n.stop(socketErr)
	})
	exports.Go(func() { exportErr = n.doors.export(exporting, n.stop) })
	exports.Go(func() { n.attached.Run(exporting) })
	membership.Go(func() {
		memberErr = n.cluster.Run(member)
		n.stop(memberErr)
	})
	back.Go(func() { _ = n.gateway.Run(inner) })
	if n.cache != nil {
		back.Go(func() { n.cache.Run(inner) })
	}
	back.Go(func() { _ = n.requests.Run(inner) })
	back.Go(func() { _ = n.recovery.Run(inner) })
	back.Go(func() { n.fanout.Run(inner) })
	back.Go(func() { n.strips.Run(inner) })
	back.Go(func() { _ = n.scrub.Run(inner) })
	back.Go(func() { n.reclaim(inner) })
	back.Go(func() { n.runSchedules(exporting) })
	back.Go(func() { n.weights.run(inner) })
	back.Go(func() { n.traits.Run(inner) })
	back.Go(func() { newSlowDrives(n).run(inner) })
	back.Go(func() { n.attrs().adoptAttrs(inner) })
	back.Go(func() { every(inner, saveVDIsEvery, n.saveVDIs) })
	back.Go(func() { every(inner, ageIntentsEvery, n.ageIntents) })
	back.Go(func() { n.ageVersions(inner) })
	back.Go(func() { n.awaitMembership(inner, ready) })

	select {
	case <-ctx.Done():
	case <-n.stopped:
	}
	n.limiter.Lift()
	stopExporting()
	if !n.hasFailed() {
		n.endService(&exports)
		n.awaitQuiet()
		n.deferNothing()
		n.saveVDIs()
		n.cluster.Save()
		n.closeIntact()
		if errors.Is(n.stopReason(), sheep.ErrShutdown) {
			n.attrs().leaveCodedAttrs()
		}
	}
	leave()
	membership.Wait()
	stopInner(sheep.ErrShutdown)
	n.pools.close()
	n.doors.native.CancelInFlight()
	stopServing()
	exports.Wait()
	sockets.Wait()
	back.Wait()
	memberErr = n.renewIfSetBack(memberErr)
	if errors.Is(memberErr, cluster.ErrRejoin) {
		ready() // the next incarnation continues the start
	}
	if memberErr != nil && (n.wasMember.Load() || errors.Is(memberErr, cluster.ErrRejoin)) {
		memberErr = fmt.Errorf("%w: %w", ErrExpelled, memberErr)
	}
	return n.epilogue(errors.Join(socketErr, exportErr, memberErr))
}

// endService disconnects the clients, then flushes and gives up this gateway's VDIs.
func (n *node) endService(exports *sync.WaitGroup) {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout+n.pushTimeout())
	defer cancel()
	n.retire(exports)
	n.finishReleases()
	n.flushOwned(ctx)
	n.fanout.Checkpoint(ctx)
}

// retire waits until the clients of all front doors have gone. The caller has already
// cancelled the exports.
func (n *node) retire(exports *sync.WaitGroup) {
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	if err := n.doors.native.Retire(ctx); err != nil {
		n.log.Warn("some clients have to repeat requests that this node could not finish", "err", err)
	}
	exports.Wait() // its timeout is its own
}

// finishReleases waits until the ledgers count the objects that clients have replaced.
func (n *node) finishReleases() {
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	if err := n.guard.FinishReleases(ctx); err != nil {
		n.log.Warn("some released objects are not counted, they may leak", "err", err)
	}
}

// flushOwned makes what this node's clients have written durable everywhere, and
// gives the ownerships up.
func (n *node) flushOwned(ctx context.Context) {
	if n.cluster.View().Status != cluster.OK {
		return
	}
	var err error
	if n.cache != nil {
		err = n.cache.Retire(ctx)
	}
	if err := errors.Join(err, n.gateway.FlushOwned(ctx)); err != nil {
		n.log.Warn("not everything is flushed on other nodes yet", "err", err)
	}
}

// awaitQuiet waits, during a cluster shutdown, until no gateway serves clients. Until then
// the others need this node's copies.
func (n *node) awaitQuiet() {
	if !errors.Is(n.stopReason(), sheep.ErrShutdown) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), quietTimeout)
	defer cancel()
	n.markLast(ctx)
	if err := n.cluster.Quiet(ctx); err != nil {
		n.log.Warn("this node exits though others may still serve clients", "err", err)
	}
}

// deferNothing syncs the store, switches it to write-through, and logs that. This node's
// leave then causes no report of a write loss.
func (n *node) deferNothing() {
	if v := n.cluster.View(); !v.Joined || v.Status != cluster.OK {
		return
	}
	syncing, cancel := context.WithTimeout(context.Background(), syncTimeout)
	defer cancel()
	err := n.store.WriteThrough(syncing)
	if err == nil {
		logging, cancel := context.WithTimeout(context.Background(), logTimeout)
		defer cancel()
		err = n.cluster.Durable(logging)
		n.markLast(logging)
	}
	if err != nil {
		n.log.Warn("clients may be told that writes are lost with this node", "err", err)
	}
}

// closeIntact closes the store for requests, and logs that it is intact. Recovery then compares no
// contents. Writes of other gateways wait from here until the leave.
func (n *node) closeIntact() {
	if v := n.cluster.View(); !v.Joined || v.Status != cluster.OK || v.Level < cluster.LevelOrderly {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), intactTimeout)
	defer cancel()
	epoch := n.replica.Close()
	err := n.store.FlushAll(ctx)
	if err == nil && !n.recovery.AllUpToDate(epoch) {
		err = errors.New("some of its copies are not up to date")
	}
	if err == nil {
		err = n.cluster.Recovery().CloseIntact(ctx, epoch)
	}
	if err != nil {
		n.log.Info("the other nodes will compare the objects that were written lately", "err", err)
	}
}

// every runs job after each pause, until ctx ends.
func every(ctx context.Context, pause time.Duration, job func()) {
	for {
		select {
		case <-time.After(pause):
			job()
		case <-ctx.Done():
			return
		}
	}
}

// ageIntentsEvery is the time without a write after which an object may leave a large intent log.
const ageIntentsEvery = time.Minute

// ageIntents shrinks the intent log, but only while the cluster serves and is healed. At any
// other time recovery may have yet to read the log.
func (n *node) ageIntents() {
	v := n.cluster.View()
	if v.Serving() == nil && v.Complete() && n.recovery.AllUpToDate(v.Epoch) && n.cluster.Lease() == nil {
		n.store.AgeIntents()
	}
}

// ageVersions lets the store forget the versions that the lineage has made needless, until ctx ends.
// It counts only the seconds with a lease, because no store marks its position while the log stands still.
func (n *node) ageVersions(ctx context.Context) {
	var leased time.Duration
	every(ctx, time.Second, func() {
		if n.cluster.Lease() != nil {
			return
		}
		if leased += time.Second; leased%cluster.LineageLag == 0 {
			n.store.AgeVersions()
		}
	})
}
