package native

import (
	"context"
	"errors"
	"fmt"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// The poll interval and the timeout of the wait for a lapsed lease.
const (
	leaseRetry   = 20 * time.Millisecond
	leaseTimeout = 10 * time.Second
)

// errNoLease says that the lease has not come back, so the data read may be stale.
var errNoLease = errors.New("this node has lost its lease")

// errLapsed says that the client's deadline passed during the wait for the lease.
var errLapsed = errors.New("this node has no lease")

// leased returns nil while this node has its lease. Otherwise it returns sheep.ErrNetwork,
// which makes the sender retry in the next epoch.
func (d *Daemon) leased() error {
	if err := d.Cluster.Lease(); err != nil {
		return fmt.Errorf("%w: %w", sheep.ErrNetwork, err)
	}
	return nil
}

// readLeased repeats read until the lease holds after it. Without a lease the data may be
// stale, because the cluster may have gone on without this node. It returns errNoLease if
// the lease does not come back, and sheep.ErrIO at the VDI's deadline.
func (d *Daemon) readLeased(ctx context.Context, vdi sheep.VDIID, read func() error) error {
	deadline := d.Cluster.View().DeadlineOf(vdi)
	for begin := time.Now(); ; {
		err := read()
		if d.Cluster.Lease() == nil {
			return err
		}
		for d.Cluster.Lease() != nil {
			if deadline != 0 && time.Since(begin) > deadline {
				return fmt.Errorf("%w: %w for %v", sheep.ErrIO, errLapsed, deadline)
			}
			if d.Cluster.View().Status == cluster.Killed || time.Since(begin) > leaseTimeout {
				return errNoLease
			}
			select {
			case <-time.After(leaseRetry):
			case <-ctx.Done():
				return errNoLease
			}
		}
	}
}
