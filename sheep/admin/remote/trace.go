package remote

import (
	"context"

	"sheepdog/sheep/rpc/proto"
)

// SetTracer enables or disables a tracer of the entry. The result is ResultNotSupported
// for an unknown name, and ResultInvalid if the tracer is in that state already.
func (c Control) SetTracer(ctx context.Context, name string, on bool) error {
	op := proto.OpTraceDisable
	if on {
		op = proto.OpTraceEnable
	}
	_, _, err := c.Do(ctx, Request{Op: op, Data: append([]byte(name), 0)})
	return err
}

// Tracers returns one line for each tracer of the entry, with its name and state.
func (c Control) Tracers(ctx context.Context) (string, error) {
	_, data, err := c.Do(ctx, Request{Op: proto.OpTraceStatus, Into: make([]byte, proto.MaxTraceStatus)})
	return proto.Text(data), err
}

// Trace returns the entry's recent execution trace. The result is ResultInvalid if no
// tracer is enabled.
func (c Control) Trace(ctx context.Context) ([]byte, error) {
	_, data, err := c.Do(ctx, Request{Op: proto.OpTraceReadBuf, Into: make([]byte, proto.MaxTrace)})
	return data, err
}
