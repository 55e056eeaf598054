package export

import (
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"syscall"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/fabric"
	"sheepdog/sheep/base/nvme"
	"sheepdog/sheep/base/registry"
	"sheepdog/sheep/front/audit"
)

// A reservation excludes a host in three steps, each an entry of the cluster log:
//
//  1. The record of the volume changes, and is marked as unfenced.
//  2. A barrier lets the volume's owner drain. The gateway waits for that, as it does after a detach.
//  3. The mark is removed.
//
// Each change of a host is checked against the record wherever its attachment is. The owner sends
// back one that was checked before the barrier, and the drain ends those that it has admitted.
//
// Whoever finds the mark takes the last two steps before it answers a host. So a gateway may die
// after the first. tests/model/reservations.pml has the model.

// errExcluded refuses a change. The links below know it as the refusal of an attachment.
var errExcluded = fmt.Errorf("%w: %w", nvme.ErrConflict, sheep.ErrVDILocked)

// A reserver is the nvmet.Reserver of one controller.
type reserver struct {
	*device
	key    string // of the volume's record
	cached atomic.Pointer[rights]
}

// rights are what this node's copy of the record has allowed the host at one time.
type rights struct {
	read, write bool
	changed     <-chan struct{} // closed soon after a change of any record of reservations
	asOf        uint32          // the record is at least as new as this verdict of a claim; 0 if none
}

func (now *rights) allow(write bool) bool { return write && now.write || !write && now.read }

// look reads the record. That takes the cluster's lock, so requests use the rights that it keeps.
func (r *reserver) look(asOf uint32) *rights {
	records := r.parts.Cluster.Registry()
	now := &rights{changed: records.Changed(fabric.ReservationKind), asOf: asOf}
	if record, err := registry.Decode[fabric.Record](records.Local(fabric.ReservationKind, r.key)); err == nil {
		now.read, now.write = record.MayRead(r.client.Name), record.MayWrite(r.client.Name)
	}
	r.cached.Store(now)
	return now
}

// recent returns rights that may lack the latest entry of the log.
func (r *reserver) recent() *rights {
	if now := r.cached.Load(); now != nil {
		select {
		case <-now.changed:
		default:
			return now
		}
	}
	return r.look(0)
}

// Permit refuses only after a sync, because another node may have told the host of a release.
func (r *reserver) Permit(ctx context.Context, write bool) error {
	if r.recent().allow(write) {
		return nil
	}
	if err := r.parts.Cluster.Sync(ctx); err != nil {
		return elsewhere(err)
	}
	if r.look(0).allow(write) {
		return nil
	}
	return nvme.ErrConflict
}

// A reservedClaim is an attachment that holds only while the reservations admit its host.
type reservedClaim struct {
	sheep.Claim
	reserver *reserver
}

// Check judges by a record that is at least as new as asOf. It reads one only if the log has grown.
func (c reservedClaim) Check(v sheep.VDIID) (asOf uint32, err error) {
	if asOf, err = c.Claim.Check(v); err != nil {
		return asOf, err
	}
	now := c.reserver.cached.Load()
	if now == nil || now.asOf != asOf {
		now = c.reserver.look(asOf)
	}
	if !now.write {
		return asOf, errExcluded
	}
	return asOf, nil
}

func (r *reserver) Report(ctx context.Context) (nvme.Reservations, error) {
	_, state, err := r.fenced(ctx)
	return state, err
}

func (r *reserver) Change(ctx context.Context, cmd nvme.Command, confirm func() error) error {
	for {
		stored, before, err := r.fenced(ctx)
		if err != nil {
			return err
		}
		after, err := before.Apply(cmd)
		if err != nil || after.Equal(before) {
			return err
		}
		if err := confirm(); err != nil {
			return err
		}
		swapped, err := r.swap(ctx, stored, fabric.Record{Reservations: after, Unfenced: after.Type != 0})
		if swapped {
			_, _, err = r.fenced(ctx)
		}
		if swapped || err != nil {
			audit.Event{
				Action: audit.Reserve, Name: r.name, Client: r.caller.Client, Err: err,
				Details: []any{"holder", r.session.Client().String(), "command", string(cmd.Action)},
			}.Log(r.parts.Log)
			return err
		}
	}
}

// fenced returns the present record once it has no mark.
func (r *reserver) fenced(ctx context.Context) (registry.Record, nvme.Reservations, error) {
	for {
		stored, err := r.parts.Cluster.Registry().Get(ctx, fabric.ReservationKind, r.key)
		if err != nil {
			return stored, nvme.Reservations{}, elsewhere(err)
		}
		record, err := registry.Decode[fabric.Record](stored)
		if err == nil && record.Unfenced {
			if err = r.fence(ctx); err == nil {
				_, err = r.swap(ctx, stored, fabric.Record{Reservations: record.Reservations})
			}
		}
		if err != nil || !record.Unfenced {
			return stored, record.Reservations, err
		}
	}
}

// fence takes the second step.
func (r *reserver) fence(ctx context.Context) error {
	if err := r.parts.Cluster.Attachments().Barrier(ctx, r.name); err != nil {
		return elsewhere(err)
	}
	if err := r.parts.Attachments.Fence(ctx, r.name); err != nil {
		return elsewhere(err)
	}
	if _, err := r.Size(ctx); err != nil { // the name stands for another volume by now
		return elsewhere(err)
	}
	return nil
}

func (r *reserver) swap(ctx context.Context, stored registry.Record, next fabric.Record) (swapped bool, err error) {
	if stored.Value, err = json.Marshal(next); err != nil {
		return false, err
	}
	swapped, err = r.parts.Cluster.Registry().Swap(ctx, stored)
	if err != nil && !sheep.IsAny(err, sheep.ErrNoSpace, sheep.ErrInvalid) {
		err = elsewhere(err)
	}
	return swapped, err
}

// elsewhere returns the error by which a host repeats its command on another path.
func elsewhere(err error) error { return fmt.Errorf("%w: %w", syscall.ESHUTDOWN, err) }
