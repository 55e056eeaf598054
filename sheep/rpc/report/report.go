// Package report defines what a node tells its operators.
//
// A report is a struct with a name. One opcode, GET_REPORT, carries the name to a node
// and the struct back as JSON. A node keeps its reports in a Table, and a client fetches
// one with Get. So a new report needs no opcode, no codec and no handler.
//
// A report may gain fields: a client ignores those that it does not know. Durations are
// nanoseconds. A report with a list that could grow without limit cuts it and states
// the total.
package report

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// A Report is one of the reports of this package.
type Report interface {
	name() string     // on the wire, at most 28 bytes: never rename
	role() sheep.Role // the least one that may fetch it; see roles.go
}

// A Source makes a report. A report about VDIs covers only the given one, unless that is 0.
type Source[R Report] func(ctx context.Context, only sheep.VDIID) (R, error)

// A Table holds the sources of a node's reports by name.
type Table map[string]entry

type entry struct {
	role   sheep.Role
	source Source[Report]
}

// Add makes source the source of the reports of type R.
func Add[R Report](t Table, source Source[R]) {
	var r R
	t[r.name()] = entry{r.role(), func(ctx context.Context, only sheep.VDIID) (Report, error) { return source(ctx, only) }}
}

// Answer returns the JSON that answers a GET_REPORT request. The error is that of the
// source, sheep.ErrNotSupported for an unknown name, or sheep.ErrBufferSmall if the request
// offers too little room.
func (t Table) Answer(ctx context.Context, h proto.Header) ([]byte, error) {
	body := proto.DecodeReportBody(h.Body)
	e, ok := t[body.Name]
	if !ok {
		return nil, fmt.Errorf("report %q: %w", body.Name, sheep.ErrNotSupported)
	}
	r, err := e.source(ctx, body.VDI)
	if err != nil {
		return nil, err
	}
	data, err := json.Marshal(r)
	if len(data) > int(min(h.Room(), proto.MaxReport)) {
		return nil, fmt.Errorf("report %q of %d bytes: %w", body.Name, len(data), sheep.ErrBufferSmall)
	}
	return data, err
}

// usualSize is the size of Get's first buffer, in bytes.
const usualSize = 64 << 10

// Get fetches a report. The function send sends GET_REPORT with the given body, and
// returns the answer as a prefix of into. Get asks again with more room after
// sheep.ErrBufferSmall. The error is that of send, or proto.ErrMalformed.
func Get[R Report](only sheep.VDIID, send func(body [32]byte, into []byte) ([]byte, error)) (R, error) {
	var r R
	body := proto.ReportBody{VDI: only, Name: r.name()}.Body()
	for capacity := usualSize; ; capacity *= 4 {
		data, err := send(body, make([]byte, capacity))
		if errors.Is(err, sheep.ErrBufferSmall) && capacity < proto.MaxReport {
			continue
		}
		if err != nil {
			return r, err
		}
		if err := json.Unmarshal(data, &r); err != nil {
			return r, fmt.Errorf("%w: report %q: %w", proto.ErrMalformed, r.name(), err)
		}
		return r, nil
	}
}
