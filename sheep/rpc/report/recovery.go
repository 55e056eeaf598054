package report

import (
	"fmt"
	"slices"
	"time"

	"sheepdog/sheep"
)

// Healing reports how far a node's recovery is, and what the cluster does about absent nodes.
type Healing struct {
	Active   bool        `json:"active"`   // some copies of the node are not up to date, and recovery is on
	Disabled bool        `json:"disabled"` // recovery is switched off in the cluster
	Complete bool        `json:"complete"` // all copies of all nodes are up to date, as far as the node knows
	Epoch    sheep.Epoch `json:"epoch"`

	Finished uint64        `json:"finished"` // objects that are up to date
	Total    uint64        `json:"total"`    // objects that the node should hold
	Later    uint64        `json:"later"`    // objects that wait for absent nodes
	Left     uint64        `json:"left"`     // bytes to fetch, at most
	Objects  uint64        `json:"objects"`  // fetched so far
	Bytes    uint64        `json:"bytes"`    // fetched so far
	Rate     uint64        `json:"rate"`     // bytes a second at present
	Limit    uint64        `json:"limit"`    // most bytes a second; 0 does not limit
	ETA      time.Duration `json:"eta"`      // until the end, at the present rate; 0 if unknown

	Delay      time.Duration    `json:"delay"` // between a departure and the start of healing
	Absent     []AbsentNode     `json:"absent"`
	Maintained []MaintainedNode `json:"maintained"`
	Drained    []sheep.Node     `json:"drained"`
}

func (Healing) name() string { return "healing" }

// IsDrained reports whether an operator has ordered a drain of n. The node may still
// hold copies.
func (h Healing) IsDrained(n sheep.Node) bool {
	return slices.ContainsFunc(h.Drained, func(d sheep.Node) bool { return d.Addr == n.Addr })
}

// An AbsentNode is a node that has left, and whose copies the cluster does not rebuild
// yet.
type AbsentNode struct {
	Node       sheep.Node    `json:"node"`
	Since      int64         `json:"since"` // seconds since 1970
	Left       time.Duration `json:"left"`  // until healing starts, or proto.Forever
	Maintained bool          `json:"maintained"`
}

// A MaintainedNode is a node whose departure starts no healing.
type MaintainedNode struct {
	Node  sheep.Node `json:"node"`  // its address only
	Until int64      `json:"until"` // seconds since 1970; 0 is for ever
}

// MaxWaiting bounds the objects that a Waiting report lists.
const MaxWaiting = 256

// Waiting reports the objects that a node cannot bring up to date yet.
type Waiting struct {
	Total   uint32          `json:"total"`
	Objects []WaitingObject `json:"objects"`
}

func (Waiting) name() string { return "waiting" }

// A WaitingObject is an object that recovery has failed to bring up to date so far.
type WaitingObject struct {
	ID     sheep.ObjectID `json:"id"`     // 0 stands for objects that only absent nodes may know
	Since  int64          `json:"since"`  // seconds since 1970
	Reason string         `json:"reason"` // for people
}

// MaxDamaged bounds the objects that a Damage report lists.
const MaxDamaged = 16384

// Damage reports the objects whose copies a node knows to be missing or wrong.
type Damage struct {
	Total   uint64    `json:"total"`
	Plans   uint64    `json:"plans"`   // cluster operations that are open
	Objects []Damaged `json:"objects"` // the worst first
}

func (Damage) name() string { return "damage" }

// A Damaged is an object with a missing or wrong copy, as far as one node knows.
type Damaged struct {
	ID    sheep.ObjectID `json:"id"`
	Class DamageClass    `json:"class"`
}

// A DamageClass says what is wrong with an object, from bad to worse.
type DamageClass uint8

// The classes: never renumber.
const (
	Degraded   DamageClass = 1 // a copy is missing or unverified
	Unrepaired DamageClass = 2 // copies may differ, and are to be compared
	Unreadable DamageClass = 3 // no copy can be read now: all are damaged, or absent nodes have the newest
)

func (c DamageClass) String() string {
	switch c {
	case Degraded:
		return "degraded"
	case Unrepaired:
		return "unrepaired"
	case Unreadable:
		return "unreadable"
	}
	return fmt.Sprintf("damage %d", uint8(c))
}
