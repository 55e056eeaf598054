package broadcast

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"sheepdog/sheep/cluster/driver/external"
	"sheepdog/tests/lib/tier"
)

// A world is a group of replicas on a simulated Bus, with a simulated clock.
type world struct {
	t     *testing.T
	rng   *rand.Rand
	now   time.Time
	procs []*process
	side  []int   // of the partition, by host
	chaos float64 // the chance that a host misses a message, or gets two in another order

	records int                  // proposed so far
	sums    map[[2]uint64]uint64 // of the delivered records, by log and position
	logs    map[uint64]bool      // that have delivered a record
}

// A process is a replica and its external.Reader.
type process struct {
	replica
	w       *world
	host    int
	inbox   []delivery
	stopped bool
	sum     uint64 // of all records so far
	own     int    // how many of its records were delivered
}

func (p *process) Checkpoint() []byte { return le.AppendUint64(nil, p.sum) }

func (p *process) Restore(b []byte) error {
	if len(b) > 0 {
		p.sum = le.Uint64(b)
	}
	return nil
}

func (p *process) Apply(record []byte) error {
	p.sum = checksum(p.sum, record)
	at := [2]uint64{p.log, p.delivered}
	if sum, ok := p.w.sums[at]; ok && sum != p.sum {
		p.w.t.Fatalf("two processes disagree about record %d", p.delivered+1)
	}
	p.w.sums[at], p.w.logs[p.log] = p.sum, true
	if bytes.Equal(record, p.pending) {
		p.own++
	}
	return nil
}

// newWorld returns a working group. Process i runs on host i%hosts.
func newWorld(t *testing.T, seed uint64, hosts, procs int) *world {
	w := &world{
		t: t, rng: rand.New(rand.NewPCG(seed, 0)), now: time.Unix(1e9, 0), procs: make([]*process, procs),
		side: make([]int, hosts), sums: map[[2]uint64]uint64{}, logs: map[uint64]bool{},
	}
	for i := range procs {
		w.restart(i)
	}
	w.calm()
	return w
}

func (w *world) restart(i int) {
	p := &process{w: w, host: i % len(w.side)}
	p.replica = replica{id: w.rng.Uint64(), cfg: external.Config{}.WithDefaults(), reader: p, hosts: len(w.side)}
	w.procs[i] = p
}

func (w *world) run(d time.Duration) {
	for end := w.now.Add(d); w.now.Before(end); w.now = w.now.Add(100 * time.Millisecond) {
		var sent []delivery
		for _, i := range w.rng.Perm(len(w.procs)) {
			for _, m := range w.step(i) {
				sent = append(sent, delivery{uint32(w.procs[i].host), m.append(nil)})
			}
		}
		for host := range w.side {
			w.transmit(host, sent)
		}
	}
}

// step lets a process work, and returns what it sends.
func (w *world) step(i int) []message {
	p := w.procs[i]
	if p.stopped {
		return nil
	}
	for _, d := range p.inbox {
		if err := p.receive(d, w.now); errors.Is(err, external.ErrGap) {
			w.restart(i)
			return nil
		} else if err != nil {
			w.t.Fatal(err)
		}
	}
	p.inbox = nil
	if p.pending == nil && w.rng.IntN(2) == 0 {
		w.records++
		p.propose(fmt.Append(nil, w.records))
	}
	return p.flush(w.now)
}

func (w *world) transmit(host int, sent []delivery) {
	var got []delivery
	for _, d := range sent {
		if int(d.host) != host && (w.side[d.host] != w.side[host] || w.rng.Float64() < w.chaos) {
			continue
		}
		got = append(got, d)
		if n := len(got) - 1; n > 0 && got[n-1].host != d.host && w.rng.Float64() < w.chaos {
			got[n-1], got[n] = got[n], got[n-1]
		}
	}
	for _, p := range w.procs {
		if p.host == host {
			p.inbox = append(p.inbox, got...)
		}
	}
}

// advancing returns which processes get own records back within d.
func (w *world) advancing(d time.Duration) (procs []int) {
	for _, p := range w.procs {
		p.own = 0
	}
	w.run(d)
	for i, p := range w.procs {
		if p.own > 0 {
			procs = append(procs, i)
		}
	}
	return procs
}

// calm ends all faults, and checks that all processes then work.
func (w *world) calm() {
	w.t.Helper()
	clear(w.side)
	w.chaos = 0
	for _, p := range w.procs {
		p.stopped = false
	}
	w.run(3 * external.DefaultTimeout)
	if got := w.advancing(5 * time.Second); len(got) != len(w.procs) {
		w.t.Fatalf("only the processes %v of %d work", got, len(w.procs))
	}
}

func TestProcessesAgreeWhateverFails(t *testing.T) {
	for seed := range tier.Size[uint64](45, 3000) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			hosts := 1 + int(seed%5)
			w := newWorld(t, seed, hosts, hosts+int(seed%3))
			for range 150 {
				switch i := w.rng.IntN(len(w.procs)); w.rng.IntN(10) {
				case 0:
					w.restart(i)
				case 1, 2:
					w.procs[i].stopped = w.rng.IntN(4) == 0
				case 3, 4:
					w.chaos = float64(w.rng.IntN(3)) / 10
				case 5, 6:
					clear(w.side)
				default:
					w.side[i%hosts] = w.rng.IntN(3)
				}
				w.run(time.Duration(w.rng.IntN(3000)) * time.Millisecond)
			}
			w.calm()
		})
	}
}

func TestOnlyAMajorityOfTheHostsGoesOn(t *testing.T) {
	for _, tt := range []struct {
		name  string
		side  []int
		procs int
		want  string
	}{
		{"the minority has more processes", []int{1, 1, 0, 0, 0}, 7, "[2 3 4]"},
		{"two halves", []int{0, 0, 1, 1}, 4, "[]"},
	} {
		w := newWorld(t, 1, len(tt.side), tt.procs)
		copy(w.side, tt.side)
		w.run(time.Second)
		if got := fmt.Sprint(w.advancing(20 * time.Second)); got != tt.want {
			t.Errorf("%s: the processes %s work, want %s", tt.name, got, tt.want)
		}
		if w.calm(); len(w.logs) != 1 {
			t.Errorf("%s: the partition has cost the log", tt.name)
		}
	}
}

func TestARollingRestartKeepsTheLog(t *testing.T) {
	for hosts := 1; hosts <= 3; hosts++ {
		w := newWorld(t, 1, hosts, max(2, hosts))
		for i := range w.procs {
			w.restart(i)
			w.run(2 * time.Second)
		}
		w.run(5 * time.Minute)
		if w.calm(); len(w.logs) != 1 || w.procs[0].base == 0 {
			t.Errorf("%d hosts: got %d logs and a checkpoint at %d, want one log that was compacted", hosts, len(w.logs), w.procs[0].base)
		}
	}
}

func TestAMajorityThatHasForgottenWaitsForTheLeases(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	w.side[0] = 1
	w.run(time.Second)
	w.restart(1)
	w.restart(2)
	if got := w.advancing(external.DefaultTimeout); got != nil {
		t.Errorf("the processes %v work at once", got)
	}
	if got := w.advancing(5 * time.Second); len(got) != 2 {
		t.Errorf("the processes %v work, want 1 and 2", got)
	}
	old := w.procs[0]
	if w.calm(); len(w.logs) != 2 || w.procs[0] == old {
		t.Errorf("got %d logs; want 2, and a restart of the process with the old one", len(w.logs))
	}
}

func FuzzDecode(f *testing.F) {
	h := history{checkpoint: []byte("state"), records: [][]byte{{1}, {}}}
	f.Add((&message{kind: kindPiece, ballot: ballot{1, 2}, sum: 3, data: h.encode(2)}).append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := decodeMessage(b)
		if err != nil {
			return
		}
		if h, err := decodeHistory(0, m.data); err == nil {
			m.data = h.encode(h.end())
		}
		if got := m.append(nil); !bytes.Equal(got, b) {
			t.Errorf("got %x, want %x", got, b)
		}
	})
}
