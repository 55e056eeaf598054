package external

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// A transcript is a machine that writes its entries down. A plus stands for Entry.More.
type transcript struct{ text string }

func (m *transcript) Restore(_ uint64, b []byte) error { m.text = string(b); return nil }
func (m *transcript) Snapshot() []byte                 { return []byte(m.text) }

func (m *transcript) Apply(e cluster.Entry) {
	m.text += fmt.Sprintf(" %s%d", []string{1: "join", "leave", "message"}[e.Kind], uint64(e.Member))
	if e.More {
		m.text += "+"
	}
}

const self = 9

// A bench drives the Driver of process self, on node "z", by hand.
type bench struct {
	reader
	t *testing.T
}

func newBench(t *testing.T, checkpoint []byte) bench {
	d := New(nil, Config{Timeout: time.Hour, Node: "z"})
	d.begin(cluster.Self{Incarnation: self})
	b := bench{reader{d, &transcript{}}, t}
	if err := b.Restore(checkpoint); err != nil {
		t.Fatal(err)
	}
	return b
}

func (b bench) read(records ...record) {
	b.t.Helper()
	for _, rec := range records {
		rec.Format = format
		if err := b.Apply(encode(rec)); err != nil {
			b.t.Fatal(err)
		}
	}
}

// speak has the driver send a record, which comes back after delay.
func (b bench) speak(healthy bool, delay time.Duration) {
	b.t.Helper()
	b.send(b.compose(healthy), nil)
	b.last.at -= int64(delay)
	for _, p := range b.detector.peers {
		p.counted -= int64(delay)
	}
	if err := b.Apply(<-b.outbox); err != nil {
		b.t.Fatal(err)
	}
}

func (b bench) want(entries string) {
	b.t.Helper()
	if got := strings.TrimSpace(string(b.machine.Snapshot())); got != entries {
		b.t.Fatalf("got the entries %q, want %q", got, entries)
	}
}

func joinOf(inc sheep.Incarnation, node string, expel ...expulsion) record {
	return record{From: inc, Number: 1, Join: &join{Node: node, Timeout: time.Hour}, Expel: expel}
}

func TestTheOrderOfRecordsDecides(t *testing.T) {
	beat := record{From: 1, Number: 2, Beat: true, Messages: [][]byte{nil}}
	expel := record{From: 2, Number: 2, Expel: []expulsion{{1, 1}}}
	for _, tt := range []struct {
		name    string
		records []record
		want    string
	}{
		{"a repeated record counts once", []record{beat, beat, joinOf(1, "a")}, " message1"},
		{"a heartbeat voids an expulsion", []record{beat, expel}, " message1"},
		{"nothing follows an expulsion", []record{expel, beat, joinOf(1, "a")}, " leave1"},
		{"an expelled member expels nobody", []record{expel, {From: 1, Number: 2, Expel: []expulsion{{2, 1}}}}, " leave1"},
		{"a restart is one step", []record{joinOf(3, "a", expulsion{1, 1})}, " leave1+ join3"},
		{"the late join of a predecessor is ignored", []record{joinOf(3, "a")}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newBench(t, nil)
			for _, rec := range append([]record{joinOf(1, "a"), joinOf(2, "b")}, tt.records...) {
				b.read(rec)
				b = newBench(t, b.Checkpoint())
			}
			b.want("join1 join2" + tt.want)
		})
	}
}

func TestAJoinerWaitsUntilItKnowsWhoLives(t *testing.T) {
	b := newBench(t, nil)
	b.read(joinOf(1, "z"), joinOf(2, "b"))
	b.speak(true, 0)
	b.speak(true, 0)
	b.want("join1 join2")
	b.read(record{From: 2, Number: 2, Beat: true})
	b.speak(true, 0)
	b.want("join1 join2 leave1+ join9")
}

func TestAnOutageIsNoSilence(t *testing.T) {
	b := newBench(t, nil)
	b.speak(true, 0)
	b.speak(true, 0)
	b.read(joinOf(1, "a"))
	b.speak(true, 10*b.cfg.Timeout) // counts as two heartbeats
	for range 10 {
		b.speak(true, b.cfg.Heartbeat())
	}
	b.want("join9 join1")
	b.speak(true, 0)
	b.want("join9 join1 leave1")
}

func TestLease(t *testing.T) {
	b := newBench(t, nil)
	for _, step := range []struct {
		name    string
		healthy bool
		delay   time.Duration
		want    error
	}{
		{"before the join", true, 0, errNotMember},
		{"after the join", true, 0, nil},
		{"after a heartbeat that took a whole lease", true, b.cfg.Lease(), errLapsed},
		{"with a failing store", false, 0, errLapsed},
		{"after a heartbeat", true, 0, nil},
	} {
		b.speak(step.healthy, step.delay)
		if got := b.Lease(); !errors.Is(got, step.want) {
			t.Errorf("%s: got %v, want %v", step.name, got, step.want)
		}
	}
}

func TestAnotherFormatIsRefused(t *testing.T) {
	if err := newBench(t, nil).Apply([]byte(`{"Format":2}`)); !errors.Is(err, sheep.ErrVersion) {
		t.Errorf("got %v, want %v", err, sheep.ErrVersion)
	}
}
