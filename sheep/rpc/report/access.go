package report

import (
	"fmt"
	"net/netip"
)

// Access reports whom a node serves. It holds no secret.
type Access struct {
	Open    bool   `json:"open"`     // the node asks for no key
	Public  bool   `json:"public"`   // the node listens beyond the loopback
	KeyFile string `json:"key_file"` // empty if the node has no place for keys

	// Unlisted are the hosts of connected clients that the node serves only while it is open.
	Unlisted []netip.Addr `json:"unlisted"`

	// Unguarded are the doors at which any machine that reaches the node finds all volumes, without a
	// key, a certificate or a token. They have the words of Refusal.Door.
	Unguarded []string `json:"unguarded,omitempty"`

	Refusals []Refusal `json:"refusals,omitempty"`

	NVMe []netip.AddrPort `json:"nvme,omitempty"` // where NVMe hosts reach the node
}

// A Refusal names a source that had its share of a door's connections within the last
// minute, and asked for more.
type Refusal struct {
	Door   string `json:"door"`   // native, nbd, nvme or metrics
	Source string `json:"source"` // a host, or the user of a UNIX socket
	Count  int    `json:"count"`  // connections since the refusals began
}

func (Access) name() string { return "access" }

// OpenWarning returns the sentence with which the log and the health report name an open node.
func OpenWarning(addr netip.AddrPort) string {
	return fmt.Sprintf("anybody who reaches %v can read, change and delete every volume: see docs/guides/security.md", addr)
}
