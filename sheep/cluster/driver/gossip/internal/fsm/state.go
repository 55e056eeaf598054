// Package fsm is the gossip driver's own part of the replicated state.
//
// Raft's log carries commands. A State turns them into the entries of the cluster's log, and
// knows the members, the leadership and the timeline. It depends on nothing but the commands, so
// it is the same on every node. The formats are those of logs on disks: never renumber.
package fsm

import (
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
	"sheepdog/sheep/cluster"
)

// An State is the driver's own part of the replicated state. It depends only on the
// commands applied, so it is the same on every node.
type State struct {
	cluster.Sequencer
	RaftIndex  uint64 // of the last command
	Cluster    ClusterID
	leadership uint64 // the current one
}

// Apply turns a command into entries. The error is the answer to the command's author.
func (s *State) Apply(raftIndex uint64, c Command) ([]cluster.Entry, error) {
	if raftIndex <= s.RaftIndex {
		return nil, nil
	}
	s.RaftIndex = raftIndex
	switch c.Kind {
	case KindJoin:
		return s.join(c)
	case KindJoinAll:
		joins, err := DecodeJoinAll(c.Data)
		if err != nil {
			return nil, err
		}
		return s.join(joins...)
	case KindLeave:
		return s.Leave(cluster.Leave{Members: []sheep.Incarnation{c.Member}, Time: c.Time, Reason: string(c.Data)}), nil
	case KindExpel:
		return s.expel(c)
	case KindMessage:
		return s.Message(c.Member, c.Time, c.Data)
	case KindLeadership:
		return s.lead(c)
	}
	return nil, ErrBadCommand
}

// join adds members in one step. A node's previous process is dead, because only one
// process can lock the log in the store directory. Only the author of the first command
// gets an answer; the others ask again.
func (s *State) join(commands ...Command) ([]cluster.Entry, error) {
	joins := make([]cluster.Join, len(commands))
	for i, c := range commands {
		joins[i] = cluster.Join{Incarnation: c.Member, NodeID: c.ID, Time: c.Time, Hello: c.Data}
	}
	return s.Join(joins...)
}

// expel removes members. It ignores the command of a former leader, because the current
// leader may have renewed their leases.
func (s *State) expel(c Command) ([]cluster.Entry, error) {
	if c.Leadership != s.leadership {
		return nil, nil
	}
	x, err := decodeExpulsion(c.Data)
	if err != nil {
		return nil, err
	}
	return s.Leave(cluster.Leave{Members: x.Members, Time: c.Time, Reason: x.Reason, More: x.Alone}), nil
}

// lead begins a leadership. The first leadership of a timeline forks the log.
func (s *State) lead(c Command) ([]cluster.Entry, error) {
	s.leadership = c.Leadership
	id, err := DecodeClusterID(c.Data)
	if err != nil {
		return nil, err
	}
	if !id.Known() || s.Cluster.Known() && !id.Supersedes(s.Cluster) {
		return nil, nil
	}
	s.Cluster = id
	return s.Fork(c.Time, "recovery was forced"), nil
}

const fsmStateVersion = 1

// Append appends a snapshot, which is a State and the machine's state at the same place of the log:
//
//	offset  size  field
//	     0     1  version
//	     1     8  Raft's index of the last command
//	     9     8  index of the last entry
//	    17    24  cluster ID
//	    41     8  leadership
//	    49     4  number of members; each: incarnation, index of the join, length of the ID, ID
//	           4  number of departed members; each: incarnation
//	              state of the machine
func (s *State) Append(b []byte) []byte {
	b = append(b, fsmStateVersion)
	b = le.AppendUint64(b, s.RaftIndex)
	b = le.AppendUint64(b, s.Index)
	b = s.Cluster.Append(b)
	b = le.AppendUint64(b, s.leadership)
	b = le.AppendUint32(b, uint32(len(s.Members)))
	for _, m := range s.Members {
		b = le.AppendUint64(b, uint64(m.Incarnation))
		b = le.AppendUint64(b, m.Joined)
		b = append(append(b, byte(len(m.NodeID))), m.NodeID...)
	}
	b = le.AppendUint32(b, uint32(len(s.Departed)))
	for _, inc := range s.Departed {
		b = le.AppendUint64(b, uint64(inc))
	}
	return b
}

// DecodeState is the inverse of append. It returns the machine's state, too,
// which is part of b.
func DecodeState(b []byte) (s State, machine []byte, err error) {
	d := codec.NewDecoder(b)
	if v := d.U8(); v != fsmStateVersion {
		return s, nil, fmt.Errorf("%w: snapshot of version %d, not %d", sheep.ErrVersion, v, fsmStateVersion)
	}
	s.RaftIndex, s.Index = d.U64(), d.U64()
	if s.Cluster, err = DecodeClusterID(d.Take(ClusterIDSize)); err != nil {
		return State{}, nil, err
	}
	s.leadership = d.U64()
	s.Members = codec.List(d, 17, func(d *codec.Decoder) cluster.Process {
		return cluster.Process{Incarnation: decodeIncarnation(d), Joined: d.U64(), NodeID: string(d.Take(int(d.U8())))}
	})
	s.Departed = codec.List(d, 8, decodeIncarnation)
	if machine = d.Take(d.Len()); d.End() != nil {
		return State{}, nil, fmt.Errorf("%w: snapshot of %d bytes", ErrBadCommand, len(b))
	}
	return s, machine, nil
}

// MaxSnapshot bounds the state of a cluster.
const MaxSnapshot = 1 << 30
