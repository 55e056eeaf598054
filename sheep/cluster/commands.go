package cluster

import (
	"context"
	"fmt"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/internal/state"
)

// Each method below proposes one message and returns when this node has applied it. If the
// state machine refuses the message, the error wraps a sentinel of package sheep.

// Format turns the current members into an empty cluster in epoch 1. Every store loses its
// objects. s.Ctime must differ from that of every earlier cluster.
func (c *Cluster) Format(ctx context.Context, s Settings) error {
	return c.command(ctx, "format the cluster", state.FormatMsg{Settings: s})
}

// AlterClusterCopies changes the default number of copies of new VDIs.
func (c *Cluster) AlterClusterCopies(ctx context.Context, copies uint8) error {
	return c.command(ctx, "alter the default copies", state.AlterClusterMsg{Copies: copies})
}

// SetMinParity sets View.MinParity for all nodes. Above 1 the error is sheep.ErrInvalid.
func (c *Cluster) SetMinParity(ctx context.Context, strips uint32) error {
	if strips > 1 {
		return fmt.Errorf("%w: a minimum parity of %d strips", sheep.ErrInvalid, strips)
	}
	return c.command(ctx, "set the minimum parity", state.MinParityMsg{None: strips == 0})
}

// SetDeadline sets the deadline of all VDIs that have none of their own. With 0, clients
// wait for ever.
func (c *Cluster) SetDeadline(ctx context.Context, d time.Duration) error {
	return c.command(ctx, "set the deadline of the cluster", state.SetDeadlineMsg{Value: int64(d)})
}

// Shutdown tells all daemons to stop after the open plans. It does not wait for them. After
// a second call they stop without finishing the plans.
func (c *Cluster) Shutdown(ctx context.Context) error {
	return c.command(ctx, "shut the cluster down", state.ShutdownMsg{})
}

// Durable records that this node has no deferred writes and will take none. A node calls
// it before a clean leave, so that clients get no false report of a write loss.
func (c *Cluster) Durable(ctx context.Context) error {
	return c.command(ctx, "end deferred writes", state.DurableMsg{})
}

// Quiet records, during a shutdown, that this gateway serves no more clients. It returns
// when all gateways are quiet. The caller may then close the store.
func (c *Cluster) Quiet(ctx context.Context) error {
	if err := c.command(ctx, "end the service for clients", state.QuietMsg{}); err != nil {
		return err
	}
	if err := c.Wait(ctx, func(v *View) bool { return v.Status == Shutdown }); err != nil {
		return fmt.Errorf("wait for the other gateways: %w", err)
	}
	return nil
}
