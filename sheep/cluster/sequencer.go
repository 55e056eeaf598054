package cluster

import (
	"errors"
	"slices"

	"sheepdog/sheep"
)

// maxDeparted bounds how many former members a Sequencer remembers.
const maxDeparted = 1024

// ErrDeparted refuses the join or message of a process that has left.
var ErrDeparted = errors.New("this member has left")

// A Sequencer turns the events that a driver has put in order into entries. It numbers
// them, drops repeated joins and leaves, refuses processes that have left, and sets
// Entry.More and Entry.Fork.
//
// A Sequencer is deterministic: every member feeds its own with the same events and gets
// the same entries. The zero value is an empty log. A driver saves the fields with its
// snapshots. It must not call the methods concurrently. All times are as Entry.Time.
type Sequencer struct {
	Index    uint64              // the next entry has Index+1
	Members  []Process           // in join order; a copy of the slice stays valid after later calls
	Departed []sheep.Incarnation // the latest members that left, oldest first
}

// A Process is a daemon that has joined the log and has not left.
type Process struct {
	Incarnation sheep.Incarnation
	NodeID      string // see Join
	Joined      uint64 // index of its join
}

// A Join is the request of a process to become a member.
type Join struct {
	Incarnation sheep.Incarnation
	Time        int64
	Hello       []byte

	// NodeID is the same for all processes of one node. A join ends the membership of the
	// node's previous process, so the driver must be certain that this one is dead.
	// A driver that does not recognize restarts leaves NodeID empty.
	NodeID string
}

// Join admits processes in one step, which costs one epoch. It skips those that are
// members or have left. The error is ErrDeparted if the first one has left; the entries
// of the others are valid all the same.
func (s *Sequencer) Join(joins ...Join) (entries []Entry, err error) {
	for i, j := range joins {
		if _, ok := s.Member(j.Incarnation); ok {
			continue
		}
		if slices.Contains(s.Departed, j.Incarnation) {
			if i == 0 {
				err = ErrDeparted
			}
			continue
		}
		for _, m := range s.Members {
			if j.NodeID != "" && m.NodeID == j.NodeID {
				entries = append(entries, s.remove(m.Incarnation, j.Time, "restarted"))
			}
		}
		entries = append(entries, s.next(EntryJoin, j.Incarnation, j.Time, j.Hello))
		s.Members = append(s.Members, Process{j.Incarnation, j.NodeID, s.Index})
	}
	return oneStep(entries, false), err
}

// A Leave ends the membership of processes.
type Leave struct {
	Members []sheep.Incarnation
	Time    int64
	Reason  string // for operators

	// More extends the step to the next entry. A driver sets it when the remaining members
	// may be dead too. The cluster would later wait for the members of such an epoch.
	More bool
}

// Leave removes members in one step. It skips processes that are not members.
func (s *Sequencer) Leave(l Leave) (entries []Entry) {
	for _, inc := range l.Members {
		if _, ok := s.Member(inc); ok {
			entries = append(entries, s.remove(inc, l.Time, l.Reason))
		}
	}
	return oneStep(entries, l.More)
}

// Message returns the entry of a proposal, which keeps data. It returns ErrDeparted if
// the proposer is not a member.
func (s *Sequencer) Message(from sheep.Incarnation, time int64, data []byte) ([]Entry, error) {
	if _, ok := s.Member(from); !ok {
		return nil, ErrDeparted
	}
	return []Entry{s.next(EntryMessage, from, time, data)}, nil
}

// Fork continues a log whose end may be lost, and removes all members. The index jumps to
// time. That is beyond all lost entries, because no log grows by an entry a nanosecond.
func (s *Sequencer) Fork(time int64, reason string) (entries []Entry) {
	s.Index = max(s.Index+1, uint64(max(time, 0)))
	for _, m := range s.Members {
		e := s.remove(m.Incarnation, time, reason)
		e.Fork = true
		entries = append(entries, e)
	}
	return entries
}

// Member returns the member with the incarnation.
func (s *Sequencer) Member(inc sheep.Incarnation) (Process, bool) {
	i := slices.IndexFunc(s.Members, func(m Process) bool { return m.Incarnation == inc })
	if i < 0 {
		return Process{}, false
	}
	return s.Members[i], true
}

// remove returns the leave of a member. It clones Members, which callers may be reading.
func (s *Sequencer) remove(inc sheep.Incarnation, time int64, reason string) Entry {
	s.Members = slices.DeleteFunc(slices.Clone(s.Members), func(m Process) bool { return m.Incarnation == inc })
	s.Departed = append(s.Departed, inc)
	s.Departed = s.Departed[max(0, len(s.Departed)-maxDeparted):]
	return s.next(EntryLeave, inc, time, []byte(reason))
}

func (s *Sequencer) next(kind EntryKind, inc sheep.Incarnation, time int64, data []byte) Entry {
	s.Index++
	return Entry{Index: s.Index, Kind: kind, Member: inc, Time: time, Data: data}
}

// oneStep sets More on all entries but the last, which gets the value more.
func oneStep(entries []Entry, more bool) []Entry {
	for i := range entries {
		entries[i].More = more || i < len(entries)-1
	}
	return entries
}
