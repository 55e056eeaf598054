package vdi

import (
	"context"

	"sheepdog/sheep"
)

// Next is the gateway as the Guard sees it.
type Next interface {
	sheep.Objects // ordered per object and range at the owner, forwarded there if that is another node
	sheep.Flusher

	// Exclusive runs fn at the owner, while no other request to ref.ID is in flight.
	// Requests to below bypass the gateway's ordering. fn names part as the Caller of its
	// other requests, so that a drain does not wait for itself. At another gateway
	// Exclusive fails with sheep.ErrNotOwner.
	Exclusive(ctx context.Context, ref sheep.Ref, fn func(part *sheep.Caller, below sheep.Objects) error) error

	// ExclusiveRange is Exclusive for the bytes [from, to) of the object.
	ExclusiveRange(ctx context.Context, ref sheep.Ref, from, to uint64, fn func(part *sheep.Caller, below sheep.Objects) error) error

	// ForwardWrite sends a write that Exclusive refused to WriteOwned of the
	// owner's Guard.
	ForwardWrite(ctx context.Context, ref sheep.Ref, w *sheep.Write) error

	// ForwardUpkeep is ForwardWrite for UpkeepOwned.
	ForwardUpkeep(ctx context.Context, ref sheep.Ref, u sheep.Upkeep) error

	// ForwardDecref sends a release that Exclusive refused to DecrefOwned of
	// the owner's Guard. With uncertain, the owner may have counted it despite the error.
	ForwardDecref(ctx context.Context, ref sheep.Ref, generation, count uint32) (uncertain bool, err error)
}

// A Table is the list of VDIs that the cluster log gives to every node.
type Table interface {
	VDI(id sheep.VDIID) (sheep.VDI, bool)

	// VDIs returns all VDIs, deleted ones included, by ascending number.
	VDIs() []sheep.VDI
}
