package external

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// format is the version of records and checkpoints. Both are JSON, so that operators can
// read them with the tools of the service. Logs keep the field names: never rename one.
const format = 1

// A record is all that one process has to say at one time.
type record struct {
	Format int
	From   sheep.Incarnation
	Number uint64 // grows with each record of the process
	Time   int64  // as cluster.Entry.Time

	Beat     bool                `json:",omitempty"` // the record is a heartbeat
	Dead     []sheep.Incarnation `json:",omitempty"` // earlier processes of the author's node
	Expel    []expulsion         `json:",omitempty"`
	Join     *join               `json:",omitempty"`
	Messages [][]byte            `json:",omitempty"`
	Leave    bool                `json:",omitempty"`
}

// An expulsion removes a member, if Beat is still the number of its last heartbeat.
type expulsion struct {
	Member sheep.Incarnation
	Beat   uint64
}

// A join asks for membership.
type join struct {
	Node    string        // Config.Node
	Timeout time.Duration // Config.Timeout
	Hello   []byte
}

// A checkpoint is the state after a record.
type checkpoint struct {
	Format  int
	Roster  roster
	Machine []byte
}

// A roster lists the members. It is a pure function of the records.
type roster struct {
	cluster.Sequencer
	Status map[sheep.Incarnation]status // of each member
}

// A status is what the log says about a member.
type status struct {
	Node    string
	Timeout time.Duration
	Number  uint64 // of its last record
	Beat    uint64 // the number of its last heartbeat
}

// apply returns the entries that a record stands for.
func (r *roster) apply(rec *record) []cluster.Entry {
	if r.Index == 0 {
		r.Fork(rec.Time, "") // a new log begins beyond the indexes of all lost ones
	}
	s, member := r.Status[rec.From]
	switch {
	case !member && rec.Join != nil:
		return r.admit(rec)
	case !member || rec.Number <= s.Number:
		return nil
	}
	s.Number = rec.Number
	if rec.Beat {
		s.Beat = rec.Number
	}
	r.Status[rec.From] = s
	entries := r.remove(r.expelled(rec))
	for _, data := range rec.Messages {
		e, _ := r.Message(rec.From, rec.Time, data) // the author is a member
		entries = append(entries, e...)
	}
	if rec.Leave {
		entries = append(entries, r.remove(cluster.Leave{Members: []sheep.Incarnation{rec.From}, Time: rec.Time, Reason: "left"})...)
	}
	return entries
}

// admit makes one step of a record's expulsions and its join. It ignores the record if
// another process of the same node would remain. The log cannot tell which of the two
// lives: the join of a dead process may arrive late.
func (r *roster) admit(rec *record) []cluster.Entry {
	if slices.Contains(r.Departed, rec.From) {
		return nil
	}
	leave := r.expelled(rec)
	for inc, s := range r.Status {
		if s.Node != "" && s.Node == rec.Join.Node && !slices.Contains(leave.Members, inc) {
			return nil
		}
	}
	leave.More = true
	entries := r.remove(leave)
	joined, _ := r.Join(cluster.Join{Incarnation: rec.From, Time: rec.Time, Hello: rec.Join.Hello}) // it has not departed
	r.Status[rec.From] = status{Node: rec.Join.Node, Timeout: rec.Join.Timeout, Number: rec.Number, Beat: rec.Number}
	return append(entries, joined...)
}

// expelled returns the expulsions of a record that are still valid.
func (r *roster) expelled(rec *record) cluster.Leave {
	leave := cluster.Leave{Time: rec.Time, Reason: "no heartbeat"}
	for _, x := range rec.Expel {
		if s, ok := r.Status[x.Member]; ok && s.Beat == x.Beat {
			leave.Members = append(leave.Members, x.Member)
		}
	}
	return leave
}

func (r *roster) remove(l cluster.Leave) []cluster.Entry {
	for _, inc := range l.Members {
		delete(r.Status, inc)
	}
	return r.Leave(l)
}

func encode(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // numbers, strings and bytes
	}
	return b
}

// decode fills v, whose Format field is *version.
func decode(b []byte, v any, version *int) error {
	if err := json.Unmarshal(b, v); err != nil {
		return fmt.Errorf("read the cluster's log: %w", err)
	}
	if *version != format {
		return fmt.Errorf("read the cluster's log: %w: it has format %d, this node %d", sheep.ErrVersion, *version, format)
	}
	return nil
}
