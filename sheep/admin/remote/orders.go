package remote

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/order"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// An orderError is a daemon's refusal of an order. Its text is the daemon's reason, which names
// the volume and the next step.
type orderError struct{ *ResultError }

func (e *orderError) Error() string { return e.Reason }

// Unwrap returns the result.
func (e *orderError) Unwrap() error { return e.ResultError }

// Order has the entry carry an order out, and returns order.Answer.VDI. With daemons that know no
// orders the result is ResultNotSupported.
func (c *Cluster) Order(ctx context.Context, o order.Order) (sheep.VDIID, error) {
	a, err := c.order(ctx, o)
	return a.VDI, err
}

func (c *Cluster) order(ctx context.Context, o order.Order) (a order.Answer, _ error) {
	if err := o.Check(); err != nil {
		return a, err
	}
	payload := o.Payload()
	_, data, err := c.Do(ctx, Request{Op: proto.OpOrder, Flags: proto.FlagPiggyback, Data: payload, Into: make([]byte, len(payload))})
	malformed := json.Unmarshal(data, &a)
	refusal, refused := errors.AsType[*ResultError](err)
	switch {
	case refused && a.Reason != "":
		refusal.Reason = sheep.Printable(a.Reason)
		return a, &orderError{refusal}
	case refused && refusal.Result == proto.ResultInvalid:
		refusal.Result, refusal.Reason = proto.ResultNotSupported, "this needs a later release of sheep on all nodes"
		return a, &orderError{refusal}
	case err == nil && malformed != nil:
		return a, fmt.Errorf("%w: answer to an order: %w", proto.ErrMalformed, malformed)
	}
	return a, err
}

// Files returns the copies and strips that the daemon at addr has of the objects of vdi.
func (c *Cluster) Files(ctx context.Context, addr string, vdi sheep.VDIID) (report.Files, error) {
	return report.Get[report.Files](vdi, c.reportSender(ctx, addr))
}

// NewMarkedVDI creates a VDI with the name, the labels, the class and the marks of o, and the rest of b.
// base is the snapshot that b.Base names, or nil.
//
// C's daemons and the previous release need a second request for the marks, and keep no labels. If the
// caller dies in between, the VDI stays without its marks.
func (c *Cluster) NewMarkedVDI(ctx context.Context, o order.Create, b proto.VDIBody, base *proto.InodeHeader) (sheep.VDIID, error) {
	o.Size, o.Token = b.Size, rand.Uint64()
	if base != nil {
		o.From = order.Ref{Name: base.Name, SnapID: base.SnapID}
	} else {
		o.Policy, _ = sheep.PolicyFromWire(b.Copies, b.CopyPolicy) // zero is the default
		if o.Hyper = b.StorePolicy == proto.StoreHyper; !o.Hyper {
			o.BlockShift = b.BlockShift
		}
	}
	if base == nil || base.Size <= b.Size { // an order makes no clone that is smaller than its base
		if id, err := c.Order(ctx, order.Order{Create: &o}); !sheep.IsAny(err, sheep.ErrNotSupported, sheep.ErrVersion) {
			return id, err
		}
	}
	id, err := c.NewVDI(ctx, o.Name, b)
	if err != nil {
		return 0, err
	}
	return id, c.Write(context.WithoutCancel(ctx), sheep.InodeObject(id), o.Marks, proto.DraftOffset, 0)
}
