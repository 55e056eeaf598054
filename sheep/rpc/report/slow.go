package report

import (
	"net/netip"
	"time"

	"sheepdog/sheep"
)

// SlowAge is how long a request must have been in flight to count as slow.
const SlowAge = time.Second

// MaxSlow bounds the requests that a Slow report lists.
const MaxSlow = 512

// Slow reports the requests of clients, and the operations on whole disks, that have been in
// flight for SlowAge or longer.
type Slow struct {
	Total    uint32        `json:"total"`
	Requests []SlowRequest `json:"requests"` // the oldest first
}

func (Slow) name() string { return "slow" }

// InFlight is Slow without a least age.
type InFlight struct {
	Slow
	Node netip.AddrPort `json:"node"`
}

func (InFlight) name() string { return "in-flight" }

// A SlowRequest is a request in flight.
type SlowRequest struct {
	ID      sheep.ObjectID   `json:"id"`
	Name    string           `json:"name"` // of the VDI
	Op      string           `json:"op"`
	Client  string           `json:"client"`
	Age     time.Duration    `json:"age"`
	GivenUp bool             `json:"given_up"` // the client no longer waits
	State   string           `json:"state"`    // what the request waits for, see docs/guides/waiting.md
	Epoch   sheep.Epoch      `json:"epoch"`    // in which it waits, or 0
	Nodes   []netip.AddrPort `json:"nodes"`    // whose answers it waits for
	Reason  string           `json:"reason"`   // may be empty
}
