package gossip

import (
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// An fsmState is the driver's own part of the replicated state. It depends only on the
// commands applied, so it is the same on every node.
type fsmState struct {
	cluster.Sequencer
	raftIndex  uint64 // of the last command
	cluster    clusterID
	leadership uint64 // the current one
}

// apply turns a command into entries. The error is the answer to the command's author.
func (s *fsmState) apply(raftIndex uint64, c command) ([]cluster.Entry, error) {
	if raftIndex <= s.raftIndex {
		return nil, nil
	}
	s.raftIndex = raftIndex
	switch c.kind {
	case commandJoin:
		return s.join(c)
	case commandJoinAll:
		joins, err := decodeJoinAll(c.data)
		if err != nil {
			return nil, err
		}
		return s.join(joins...)
	case commandLeave:
		return s.Leave(cluster.Leave{Members: []sheep.Incarnation{c.inc}, Time: c.time, Reason: string(c.data)}), nil
	case commandExpel:
		return s.expel(c)
	case commandMessage:
		return s.Message(c.inc, c.time, c.data)
	case commandLeadership:
		return s.lead(c)
	}
	return nil, errBadCommand
}

// join adds members in one step. A node's previous process is dead, because only one
// process can lock the log in the store directory. Only the author of the first command
// gets an answer; the others ask again.
func (s *fsmState) join(commands ...command) ([]cluster.Entry, error) {
	joins := make([]cluster.Join, len(commands))
	for i, c := range commands {
		joins[i] = cluster.Join{Incarnation: c.inc, NodeID: c.id, Time: c.time, Hello: c.data}
	}
	return s.Join(joins...)
}

// expel removes members. It ignores the command of a former leader, because the current
// leader may have renewed their leases.
func (s *fsmState) expel(c command) ([]cluster.Entry, error) {
	if c.leadership != s.leadership {
		return nil, nil
	}
	x, err := decodeExpulsion(c.data)
	if err != nil {
		return nil, err
	}
	return s.Leave(cluster.Leave{Members: x.members, Time: c.time, Reason: x.reason, More: x.alone}), nil
}

// lead begins a leadership. The first leadership of a timeline forks the log.
func (s *fsmState) lead(c command) ([]cluster.Entry, error) {
	s.leadership = c.leadership
	id, err := decodeClusterID(c.data)
	if err != nil {
		return nil, err
	}
	if !id.known() || s.cluster.known() && !id.supersedes(s.cluster) {
		return nil, nil
	}
	s.cluster = id
	return s.Fork(c.time, "recovery was forced"), nil
}

const fsmStateVersion = 1

// A snapshot is an fsmState and the machine's state at the same place of the log:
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
func (s *fsmState) append(b []byte) []byte {
	b = append(b, fsmStateVersion)
	b = le.AppendUint64(b, s.raftIndex)
	b = le.AppendUint64(b, s.Index)
	b = s.cluster.append(b)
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

// decodeFSMState is the inverse of append. It returns the machine's state, too,
// which is part of b.
func decodeFSMState(b []byte) (s fsmState, machine []byte, err error) {
	r := &reader{b: b}
	if v := r.take(1); v[0] != fsmStateVersion {
		return s, nil, fmt.Errorf("%w: snapshot of version %d, not %d", sheep.ErrVersion, v[0], fsmStateVersion)
	}
	s.raftIndex = le.Uint64(r.take(8))
	s.Index = le.Uint64(r.take(8))
	if s.cluster, err = decodeClusterID(r.take(clusterIDSize)); err != nil {
		return fsmState{}, nil, err
	}
	s.leadership = le.Uint64(r.take(8))
	for range r.count(17) {
		m := cluster.Process{Incarnation: sheep.Incarnation(le.Uint64(r.take(8))), Joined: le.Uint64(r.take(8))}
		m.NodeID = string(r.take(int(r.take(1)[0])))
		s.Members = append(s.Members, m)
	}
	for range r.count(8) {
		s.Departed = append(s.Departed, sheep.Incarnation(le.Uint64(r.take(8))))
	}
	if r.short {
		return fsmState{}, nil, fmt.Errorf("%w: snapshot of %d bytes", errBadCommand, len(b))
	}
	return s, r.b, nil
}

// A reader takes bytes from b. Once they run out it yields zeroes.
type reader struct {
	b     []byte
	short bool
}

func (r *reader) take(n int) []byte {
	if n > len(r.b) {
		r.short, r.b = true, nil
		return make([]byte, n)
	}
	v := r.b[:n:n]
	r.b = r.b[n:]
	return v
}

// count reads the length of a list whose elements take at least size bytes each. It
// refuses a length that the input cannot hold.
func (r *reader) count(size int) int {
	n := int64(le.Uint32(r.take(4)))
	if n*int64(size) > int64(len(r.b)) {
		r.short, r.b = true, nil
		return 0
	}
	return int(n)
}
