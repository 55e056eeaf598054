package world

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"net/netip"
	"os"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"time"

	"sheepdog/tests/sim/model"
)

// shownEvents bounds the requests that a failure prints. It prints all faults.
const shownEvents = 40

// tracedBytes bounds the bytes of one write to the network that enter the trace.
const tracedBytes = 1 << 10

// A history records the events of a run, and ends it.
type history struct {
	out     io.Writer
	verbose bool
	title   string
	began   time.Time

	mu     sync.Mutex
	events []event // guarded by mu
	trace  uint32  // guarded by mu; a hash of all events and of the bytes in the network
}

// An about says what an event or a failure concerns. The zero value is the whole cluster.
type about struct {
	disk  string
	cells span        // none means all
	value model.Value // of a write, or that a read should not have found
	stuck bool        // of a failure: somebody waits for ever
}

func (a about) touches(b about) bool {
	return a.disk == b.disk && (a.cells.n == 0 || b.cells.n == 0 || a.cells.overlaps(b.cells))
}

type event struct {
	about
	line string
}

func newHistory(out io.Writer, verbose bool, title string) *history {
	if !seeded {
		title += " (unseeded: this run does not repeat)"
	}
	return &history{out: out, verbose: verbose, title: title, began: time.Now()}
}

// note records an event of the cluster.
func (h *history) note(actor, format string, args ...any) { h.record(about{}, actor, format, args...) }

func (h *history) record(a about, actor, format string, args ...any) {
	line := fmt.Sprintf("%9.4f %-14s %s", time.Since(h.began).Seconds(), actor, fmt.Sprintf(format, args...))
	line = strings.ReplaceAll(line, "\n", "; ") + "\n" // of joined errors
	h.mu.Lock()
	defer h.mu.Unlock()
	h.events = append(h.events, event{a, line})
	h.trace = crc32.Update(h.trace, crc32.IEEETable, []byte(line))
	if h.verbose {
		fmt.Fprint(h.out, line)
	}
}

// tap adds bytes of the network to the trace.
func (h *history) tap(from, to netip.AddrPort, p []byte) {
	head := binary.LittleEndian.AppendUint64(make([]byte, 0, 24), uint64(time.Since(h.began)))
	head, _ = from.AppendBinary(head) // it cannot fail
	head, _ = to.AppendBinary(head)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.trace = crc32.Update(crc32.Update(h.trace, crc32.IEEETable, head), crc32.IEEETable, p[:min(len(p), tracedBytes)])
}

// pass ends the process after a run without a failure.
func (h *history) pass() {
	h.mu.Lock()
	fmt.Fprintf(h.out, "ok %s; %d events in %.0f s, trace %08x\n", h.title, len(h.events), time.Since(h.began).Seconds(), h.trace)
	exit(0)
}

// fail ends the process with the reason, all faults, the last requests that concern it, and
// the write of the value in question.
func (h *history) fail(a about, format string, args ...any) {
	reason := fmt.Sprintf(format, args...)
	h.mu.Lock()
	var shown []string
	requests := 0
	for _, e := range slices.Backward(h.events) {
		if e.disk == "" || e.value != 0 && e.disk == a.disk && e.value == a.value {
			shown = append(shown, e.line)
		} else if (a.disk == "" || e.touches(a)) && requests < shownEvents {
			shown, requests = append(shown, e.line), requests+1
		}
	}
	fmt.Fprintf(h.out, "FAIL %s\n", h.title)
	for _, line := range slices.Backward(shown) {
		fmt.Fprint(h.out, line)
	}
	if a.stuck && h.verbose {
		_ = pprof.Lookup("goroutine").WriteTo(h.out, 1)
	}
	fmt.Fprintf(h.out, "%9.4f %s\n", time.Since(h.began).Seconds(), reason)
	exit(1)
}

func exit(status int) {
	pprof.StopCPUProfile()
	os.Exit(status)
}
