package report

import (
	"time"

	"sheepdog/sheep"
)

// Plans reports the operations on whole disks that concern one node.
type Plans struct {
	Open   []Plan       `json:"open"`   // the node executes them
	Queued []Plan       `json:"queued"` // the node will execute them; at most MaxSlow
	Failed []FailedPlan `json:"failed"` // the latest ones that lacked nodes, the oldest first
}

func (Plans) name() string { return "plans" }

// A Plan is an operation that has not ended.
type Plan struct {
	Op        string         `json:"op"`
	Name      string         `json:"name"` // of the disk; empty during an upgrade from feature level 2
	Age       time.Duration  `json:"age"`
	Committed bool           `json:"committed"` // it cannot be given up
	Object    sheep.ObjectID `json:"object"`    // that it waits for, or 0
	WaitsFor  string         `json:"waits_for"` // in words; empty while it works
	Waited    time.Duration  `json:"waited"`
}

// A FailedPlan is an operation that was given up or refused.
type FailedPlan struct {
	Op     string `json:"op"`
	Name   string `json:"name"`
	Reason string `json:"reason"` // may be empty
}
