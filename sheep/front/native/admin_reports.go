package native

import (
	"bytes"
	"fmt"
	"runtime/trace"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// tracerName names the only tracer.
const tracerName = "runtime"

// traceWindow is how far back a trace reaches, unless the node is too busy for its buffer.
const traceWindow = time.Minute

// A tracer keeps the recent part of Go's execution trace in memory. The memory is bounded,
// so an operator may leave it enabled until a rare stall occurs.
type tracer struct {
	mu       sync.Mutex
	recorder *trace.FlightRecorder // guarded by mu; nil while disabled
}

// set enables or disables the tracer. It returns sheep.ErrInvalid if that changes nothing.
func (t *tracer) set(on bool) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if on == (t.recorder != nil) {
		return sheep.ErrInvalid
	}
	if !on {
		t.recorder.Stop()
		t.recorder = nil
		return nil
	}
	// The runtime takes MaxBytes only as a hint.
	recorder := trace.NewFlightRecorder(trace.FlightRecorderConfig{MinAge: traceWindow, MaxBytes: proto.MaxTrace / 4})
	if err := recorder.Start(); err != nil {
		return err
	}
	t.recorder = recorder
	return nil
}

func (t *tracer) status() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.recorder == nil {
		return "disabled"
	}
	return "enabled"
}

// snapshot returns the trace so far, or sheep.ErrInvalid if the tracer is disabled.
func (t *tracer) snapshot() ([]byte, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.recorder == nil {
		return nil, sheep.ErrInvalid
	}
	var b bytes.Buffer
	_, err := t.recorder.WriteTo(&b)
	return b.Bytes(), err
}

// traceSwitch serves TRACE_ENABLE and TRACE_DISABLE. The trace covers the whole process,
// and ends with it at the latest.
func (o *adminOps) traceSwitch(r *Request) {
	if proto.Text(r.Data) != tracerName {
		unsupported(r)
		return
	}
	r.finish(o.tracer.set(r.Header.Op == proto.OpTraceEnable))
}

// traceStatus serves TRACE_STATUS with one line for each tracer.
func (o *adminOps) traceStatus(r *Request) {
	r.Reply(proto.Response{}, fmt.Appendf(nil, "%s\t%s\n\x00", tracerName, o.tracer.status()))
}

// traceRead serves TRACE_READ_BUF.
func (o *adminOps) traceRead(r *Request) {
	b, err := o.tracer.snapshot()
	if err == nil && len(b) > int(min(r.Header.Room(), proto.MaxTrace)) {
		err = sheep.ErrBufferSmall
	}
	if err != nil {
		r.fail(err)
		return
	}
	r.Reply(proto.Response{}, b)
}

// stat serves STAT.
func (o *adminOps) stat(r *Request) {
	r.replyRecord(proto.StatSize, o.stats.snapshot().Append)
}

// getReport serves GET_REPORT.
func (o *adminOps) getReport(r *Request) {
	if !o.Reports.Permits(r.conn.pass.Role(), r.Header) {
		r.deny()
		return
	}
	data, err := o.Reports.Answer(r.Ctx, r.Header)
	if err != nil {
		r.fail(err)
		return
	}
	r.Reply(proto.Response{}, data)
}
