package harness

import (
	"fmt"
	"path/filepath"
)

// Program returns a program that runs another one on host i, in the same process.
func (h *Hosts) Program(i int, program string) string {
	h.t.Helper()
	return h.wrap(h.hosts[i], program, fmt.Sprintf("n%d-run-%s", i, filepath.Base(program)))
}

// SetSheep makes host i run another sheep from its next start on.
func (h *Hosts) SetSheep(i int, program string) {
	h.t.Helper()
	h.Nodes[i].sheep = h.Program(i, program)
}

// For returns the same hosts for a subtest, which must leave their network and their sheep alone.
func (h *Hosts) For(t TB) *Hosts {
	sub := *h
	sub.t = t
	return &sub
}
