package native

import (
	"time"

	"sheepdog/sheep/front/metrics"
	"sheepdog/sheep/rpc/proto"
)

// A measurement times one request for the metrics. The zero value times nothing.
type measurement struct {
	recorder *metrics.Recorder
	began    time.Time // moved on by the wait for a limit
	request  metrics.Request
}

// measure starts the measurement of r, if r is I/O of a client or a peer.
func (d *Daemon) measure(r *Request) {
	q := metrics.Request{Bytes: uint32(len(r.Data))}
	switch r.Header.Op {
	case proto.OpReadObj:
		q.Op = metrics.Read
	case proto.OpWriteObj, proto.OpCreateAndWriteObj:
		q.Op = metrics.Write
	case proto.OpDiscardObj, proto.OpRemoveObj:
		q.Op = metrics.Discard
	case proto.OpFlushVDI:
		q.Op = metrics.Flush
	case proto.OpPeerRead, proto.OpPeerWrite, proto.OpPeerRemove, proto.OpPeerFlush, proto.OpPeerStrip:
	default:
		return
	}
	if r.plan.Class.open() {
		id := proto.DecodeObjectBody(r.Header.Body).ID
		if name := d.diskOf(r.Session, id); !id.Metadata() || q.Op == metrics.Flush {
			q.VDI = name
		}
		if r.Header.Flags.Has(proto.FlagSheepfs) {
			q.Frontend = metrics.Sheepfs
		}
	}
	r.measurement = measurement{d.Metrics, time.Now(), q}
}

// record ends the measurement of r, whose answer has n bytes of data. Most refusals are no
// failures: a client learns of a snapshot or a hole by them.
func (r *Request) record(result proto.Result, n int) {
	m := &r.measurement
	q := m.request
	q.Bytes += uint32(n)
	q.Took = time.Since(m.began)
	q.Failed = result == proto.ResultIO || result == proto.ResultSystemError || result == proto.ResultNoSpace
	if r.plan.Class.open() {
		m.recorder.Client(q)
	} else {
		m.recorder.Peer(q.Bytes, q.Took)
	}
}
