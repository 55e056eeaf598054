package rig

import (
	"encoding/json"
	"fmt"
	"io"
	"testing"
)

// A Monitor is a running QEMU, driven through its monitor.
type Monitor struct {
	T      *testing.T
	In     io.Writer
	out    *json.Decoder
	events map[string]bool // received, and not yet awaited
}

// NewMonitor begins to talk to the monitor of a QEMU.
func NewMonitor(t *testing.T, in io.Writer, out io.Reader) *Monitor {
	t.Helper()
	m := &Monitor{T: t, In: in, out: json.NewDecoder(out), events: make(map[string]bool)}
	m.Must("qmp_capabilities", "{}")
	return m
}

// next reads one message. Both results are nil unless it answers a command.
func (m *Monitor) next() (result, failure json.RawMessage) {
	var message struct {
		Return, Error json.RawMessage
		Event         string
	}
	if err := m.out.Decode(&message); err != nil {
		m.T.Fatalf("read QEMU's monitor: %v", err)
	}
	m.events[message.Event] = true
	return message.Return, message.Error
}

// Try sends a command, and returns its result or its error.
func (m *Monitor) Try(command, arguments string) (result, failure json.RawMessage) {
	fmt.Fprintf(m.In, `{"execute":%q,"arguments":%s}`+"\n", command, arguments)
	for result == nil && failure == nil {
		result, failure = m.next()
	}
	return result, failure
}

// Must sends a command that has to succeed, and returns its result.
func (m *Monitor) Must(command, arguments string) string {
	m.T.Helper()
	result, failure := m.Try(command, arguments)
	if failure != nil {
		m.T.Fatalf("%s: %s", command, failure)
	}
	return string(result)
}

// Await waits for an event, and consumes it.
func (m *Monitor) Await(event string) {
	for !m.events[event] {
		m.next()
	}
	delete(m.events, event)
}
