// Package external is the cluster driver for services outside of sheep: ZooKeeper,
// Corosync and Accord. It asks one thing of a service: a Log, which gives all processes
// the same records in the same order. Joins, heartbeats and expulsions are such records.
// The sessions and member lists of a service decide nothing, because a process that is cut
// off learns of their end too late.
//
// # Leases
//
// A member that reads its own heartbeat back has a lease. The lease lasts two thirds of
// the member's timeout, counted from before the heartbeat was sent. A member that is cut
// off, or lags behind the log, reads nothing back and stops serving.
//
// A process may expel a member a whole timeout after it has read that member's last
// heartbeat. The expulsion names the heartbeat, and is void if the log has a later one. So
// the order of the log decides every race, and clocks need only run at about the same rate.
//
// # Joining
//
// A new process first finds out which members live. It expels the others with the record
// of its join. So it never meets its own predecessor, and no epoch has only dead members.
package external

import (
	"context"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// ErrGap ends a Log that cannot continue after the last record that it has delivered.
var ErrGap = fmt.Errorf("%w: %w: it was expelled long ago, or the cluster's log was lost", sheep.ErrCluster, cluster.ErrRejoin)

// A Log is a sequence of records that the processes of a cluster share. All processes read
// the same sequence. Of two sides of a partition, at most one can extend it.
type Log interface {
	// Run restores r from a checkpoint, and then delivers all later records. It appends
	// each record from outbox at least once, but may give one up when the next arrives.
	// A record has less than 900 KiB. Run outlasts outages of the service if it can. It
	// returns an error when ctx ends, r fails, or the sequence cannot be continued.
	Run(ctx context.Context, outbox <-chan []byte, r Reader) error
}

// A Reader consumes a Log. The Log makes all calls from one goroutine.
type Reader interface {
	// Restore is the first call. The checkpoint of a new log is empty.
	Restore(checkpoint []byte) error

	// Apply consumes the next record and does not keep it.
	Apply(record []byte) error

	// Checkpoint returns a replacement for all records so far.
	Checkpoint() []byte
}
