package remote

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/order"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// An OrderError is a daemon's refusal of an order. Its text is the daemon's reason, which names
// the volume and the next step.
type OrderError struct{ *ResultError }

func (e *OrderError) Error() string { return e.Reason }

// Unwrap returns the result.
func (e *OrderError) Unwrap() error { return e.ResultError }

// Order has the entry carry an order out, and returns order.Answer.VDI. With daemons that know no
// orders the result is ResultNotSupported.
func (c *Cluster) Order(ctx context.Context, o order.Order) (sheep.VDIID, error) {
	if err := o.Check(); err != nil {
		return 0, err
	}
	payload := o.Payload()
	_, data, err := c.Do(ctx, Request{Op: proto.OpOrder, Flags: proto.FlagPiggyback, Data: payload, Into: make([]byte, len(payload))})
	var a order.Answer
	malformed := json.Unmarshal(data, &a)
	refusal, refused := errors.AsType[*ResultError](err)
	switch {
	case refused && a.Reason != "":
		refusal.Reason = sheep.Printable(a.Reason)
		return 0, &OrderError{refusal}
	case refused && refusal.Result == proto.ResultInvalid:
		refusal.Result, refusal.Reason = proto.ResultNotSupported, "this needs a later release of sheep on all nodes"
		return 0, &OrderError{refusal}
	case err == nil && malformed != nil:
		return 0, fmt.Errorf("%w: answer to an order: %w", proto.ErrMalformed, malformed)
	}
	return a.VDI, err
}

// Files returns the copies and strips that the daemon at addr has of the objects of vdi.
func (c *Cluster) Files(ctx context.Context, addr string, vdi sheep.VDIID) (report.Files, error) {
	return report.Get[report.Files](vdi, c.reportSender(ctx, addr))
}
