package nvme

import (
	"errors"
	"fmt"
	"slices"
)

// maxRegistrants bounds the hosts that are registered with one namespace.
const maxRegistrants = 32

// The errors of reservations.
var (
	ErrConflict = errors.New("reservation conflict")
	ErrField    = errors.New("the reservation command has an invalid field")
	errFull     = fmt.Errorf("%d hosts are registered already", maxRegistrants)
)

// A Type says whom a reservation admits. The zero value means that there is none.
type Type uint8

// The types: never renumber. "Write exclusive" lets every host read. "Registrants only" admits all
// registrants, and "all registrants" also makes each of them a holder.
const (
	WriteExclusive                 Type = 1
	ExclusiveAccess                Type = 2
	WriteExclusiveRegistrantsOnly  Type = 3
	ExclusiveAccessRegistrantsOnly Type = 4
	WriteExclusiveAllRegistrants   Type = 5
	ExclusiveAccessAllRegistrants  Type = 6
)

func (t Type) valid() bool { return t >= WriteExclusive && t <= ExclusiveAccessAllRegistrants }

func (t Type) String() string {
	names := [...]string{
		"none", "write-exclusive", "exclusive-access", "write-exclusive-registrants-only", "exclusive-access-registrants-only",
		"write-exclusive-all-registrants", "exclusive-access-all-registrants",
	}
	if int(t) < len(names) {
		return names[t]
	}
	return fmt.Sprintf("type %d", uint8(t))
}

// An Action is what a Command does. Audit lines have the words: never rename.
type Action string

// The actions.
const (
	Register   Action = "register"
	Unregister Action = "unregister"
	Replace    Action = "replace"
	Acquire    Action = "acquire"
	Preempt    Action = "preempt"
	Release    Action = "release"
	Clear      Action = "clear"
)

// A Command is a host's request to change Reservations.
type Command struct {
	Action Action
	Host   string   // NQN of the sender
	HostID [16]byte // for reports

	Key       uint64 // the sender's present one
	IgnoreKey bool   // Unregister and Replace do not compare it
	Other     uint64 // of Register and Replace the new key, of Preempt that of the victims
	Type      Type   // of Acquire, Preempt and Release
}

// A Registrant is a host with a key. Its NQN identifies it, as it does in an attachment.
type Registrant struct {
	Host   string   `json:"host"`
	HostID [16]byte `json:"id"`
	Key    uint64   `json:"key"`
}

// Reservations are the registrants of a namespace, and its reservation. The zero value has neither.
// The registry has the JSON names: never rename.
type Reservations struct {
	Generation  uint32       `json:"generation"` // counts registrations, preemptions and clearings
	Type        Type         `json:"type,omitzero"`
	Holder      string       `json:"holder,omitzero"` // the host that has acquired the reservation
	Registrants []Registrant `json:"registrants,omitzero"`
}

func (r Reservations) index(host string) int {
	return slices.IndexFunc(r.Registrants, func(o Registrant) bool { return o.Host == host })
}

// Holds reports whether a host holds the reservation.
func (r Reservations) Holds(host string) bool {
	return r.Type != 0 && r.index(host) >= 0 && (r.Holder == host || r.Type >= WriteExclusiveAllRegistrants)
}

// MayWrite reports whether a host may change and flush the namespace.
func (r Reservations) MayWrite(host string) bool {
	return r.Type == 0 || r.Holds(host) || r.Type >= WriteExclusiveRegistrantsOnly && r.index(host) >= 0
}

// MayRead reports whether a host may read the namespace.
func (r Reservations) MayRead(host string) bool { return r.Type%2 == 1 || r.MayWrite(host) }

// Equal reports whether r and other are the same.
func (r Reservations) Equal(other Reservations) bool {
	return r.Generation == other.Generation && r.Type == other.Type && r.Holder == other.Holder && slices.Equal(r.Registrants, other.Registrants)
}

// Cleared returns r without its registrants and its reservation.
func (r Reservations) Cleared() Reservations { return Reservations{Generation: r.Generation + 1} }

// Apply returns what a command makes of r. After an error the result means nothing.
func (r Reservations) Apply(c Command) (Reservations, error) {
	r.Registrants = slices.Clone(r.Registrants)
	i, registers := r.index(c.Host), c.Action == Register || c.Action == Unregister || c.Action == Replace
	switch {
	case c.IgnoreKey && !registers, !registers && c.Action != Clear && !c.Type.valid():
		return r, ErrField
	case c.Action == Register, c.Action == Replace && c.IgnoreKey && i < 0:
		return r.register(c)
	case i < 0 || !c.IgnoreKey && r.Registrants[i].Key != c.Key:
		return r, ErrConflict
	}
	switch c.Action {
	case Unregister, Replace:
		if r.Registrants[i].Key = c.Other; c.Action == Unregister || c.Other == 0 { // Linux unregisters by the key 0
			r = r.without(func(o Registrant) bool { return o.Host == c.Host })
		}
		r.Generation++
		return r, nil
	case Acquire:
		return r.acquire(c)
	case Preempt:
		return r.preempt(c)
	case Release:
		return r.release(c)
	case Clear:
		return r.Cleared(), nil
	}
	return r, ErrField
}

func (r Reservations) register(c Command) (Reservations, error) {
	switch i := r.index(c.Host); {
	case c.Other == 0:
		return r, ErrField // Preempt has another use for that key
	case i >= 0 && r.Registrants[i].Key != c.Other:
		return r, ErrConflict
	case i >= 0:
	case len(r.Registrants) == maxRegistrants:
		return r, errFull
	default:
		r.Registrants = append(r.Registrants, Registrant{c.Host, c.HostID, c.Other})
	}
	r.Generation++
	return r, nil
}

// without removes registrants. The reservation ends with its last holder.
func (r Reservations) without(gone func(Registrant) bool) Reservations {
	r.Registrants = slices.DeleteFunc(r.Registrants, gone)
	if !slices.ContainsFunc(r.Registrants, func(o Registrant) bool { return r.Holds(o.Host) }) {
		r.Type, r.Holder = 0, ""
	}
	return r
}

func (r Reservations) acquire(c Command) (Reservations, error) {
	switch {
	case r.Type == 0:
		r.Type, r.Holder = c.Type, c.Host
	case !r.Holds(c.Host) || r.Type != c.Type:
		return r, ErrConflict
	}
	return r, nil
}

// preempt removes the registrants with a key. It also takes the reservation if that key is the
// holder's. The key 0 stands for the holders of a reservation of all registrants.
func (r Reservations) preempt(c Command) (Reservations, error) {
	victim := func(o Registrant) bool { return o.Key == c.Other || c.Other == 0 }
	takes := c.Other == 0
	if r.Type < WriteExclusiveAllRegistrants {
		if c.Other == 0 {
			return r, ErrField
		}
		takes = slices.ContainsFunc(r.Registrants, func(o Registrant) bool { return victim(o) && r.Holds(o.Host) })
	}
	r.Generation++
	switch {
	case takes:
		r.Type, r.Holder = c.Type, c.Host
		return r.without(func(o Registrant) bool { return victim(o) && o.Host != c.Host }), nil
	case slices.ContainsFunc(r.Registrants, victim):
		return r.without(victim), nil
	}
	return r, ErrConflict
}

func (r Reservations) release(c Command) (Reservations, error) {
	switch {
	case !r.Holds(c.Host):
	case r.Type != c.Type:
		return r, ErrField
	default:
		r.Type, r.Holder = 0, ""
	}
	return r, nil
}
