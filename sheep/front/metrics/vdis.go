package metrics

import (
	"maps"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"sheepdog/sheep/rpc/report"
)

const (
	maxVDIs   = 256       // disks with series of their own
	otherVDIs = "(other)" // the label of all further disks

	// maxIdle is after how many samples without a request a disk gives up its series.
	maxIdle = int32(15 * time.Minute / report.LoadInterval)
)

// A vdiTable holds the series of the disks that are in use.
type vdiTable struct {
	requests, bytes, throttled *prometheus.CounterVec
	duration                   *prometheus.HistogramVec

	mu     sync.RWMutex
	series map[string]*vdiSeries // guarded by mu
}

type vdiSeries struct {
	requests  [ops]prometheus.Counter
	bytes     [Write + 1]prometheus.Counter
	duration  prometheus.Observer
	throttled prometheus.Counter
	history   history
	idle      atomic.Int32 // samples since the last use
}

func newVDITable(r *Recorder) *vdiTable {
	return &vdiTable{
		requests:  r.counter("vdi_requests_total", "Requests for a volume through this node.", "vdi", "op"),
		bytes:     r.counter("vdi_bytes_total", "Data that was read from and written to a volume through this node.", "vdi", "op"),
		throttled: r.counter("vdi_throttled_seconds_total", "Time in which requests for a volume have waited for its limit.", "vdi"),
		duration:  r.histogram("vdi_request_duration_seconds", "Latency of the requests for a volume, without the wait for its limit.", "vdi"),
		series:    make(map[string]*vdiSeries),
	}
}

// get returns the series of a disk, or those of otherVDIs if the table is full.
func (t *vdiTable) get(name string) *vdiSeries {
	t.mu.RLock()
	s, _ := t.find(name)
	t.mu.RUnlock()
	if s != nil {
		return s
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if s, name = t.find(name); s == nil {
		s = t.newSeries(label(name))
		t.series[name] = s
	}
	return s
}

// find returns the series that count for a disk, or nil, and their key. The caller holds mu.
func (t *vdiTable) find(name string) (*vdiSeries, string) {
	if s := t.series[name]; s != nil || len(t.series) < maxVDIs {
		return s, name
	}
	return t.series[otherVDIs], otherVDIs
}

func (t *vdiTable) newSeries(vdi string) *vdiSeries {
	s := &vdiSeries{duration: t.duration.WithLabelValues(vdi), throttled: t.throttled.WithLabelValues(vdi)}
	for op := range ops {
		s.requests[op] = t.requests.WithLabelValues(vdi, op.String())
		if op <= Write {
			s.bytes[op] = t.bytes.WithLabelValues(vdi, op.String())
		}
	}
	return s
}

// label quotes a name that is not UTF-8, on which the client library would panic.
func label(name string) string {
	if utf8.ValidString(name) {
		return name
	}
	return strconv.Quote(name)
}

func (s *vdiSeries) record(q Request) {
	s.requests[q.Op].Inc()
	if q.Op <= Write {
		s.bytes[q.Op].Add(float64(q.Bytes))
	}
	s.duration.Observe(q.Took.Seconds())
	s.history.add(q.Bytes, q.Took)
}

// all returns a copy of the table.
func (t *vdiTable) all() map[string]*vdiSeries {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return maps.Clone(t.series)
}

// sample ends an interval, and drops the series of the disks that have long been idle.
func (t *vdiTable) sample() {
	for name, s := range t.all() {
		if s.history.sample(vdiSamples).Requests > 0 {
			s.idle.Store(0)
		} else if s.idle.Add(1) > maxIdle {
			t.drop(name)
		}
	}
}

func (t *vdiTable) drop(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.series, name)
	for _, vec := range []*prometheus.MetricVec{t.requests.MetricVec, t.bytes.MetricVec, t.throttled.MetricVec, t.duration.MetricVec} {
		vec.DeletePartialMatch(prometheus.Labels{"vdi": label(name)})
	}
}
