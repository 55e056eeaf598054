package local

import (
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// A roster lists the members according to the log.
type roster struct {
	cluster.Sequencer
	woke map[sheep.Incarnation]int64 // the heartbeat of each member's latest recordWake
}

// apply returns the entry that a record stands for, if any. Every record uses up one
// index, even if it yields no entry.
func (r *roster) apply(index uint64, rec record) (entries []cluster.Entry) {
	r.Index = index - 1
	r.Departed = nil // log files do not save it, so no process may depend on it
	switch rec.kind {
	case recordJoin:
		entries, _ = r.Join(cluster.Join{Incarnation: rec.author, Time: rec.time, Hello: slices.Clone(rec.data)})
	case recordMessage:
		entries, _ = r.Message(rec.author, rec.time, slices.Clone(rec.data)) // a refused author has read its leave
	case recordLeave, recordLeaves:
		entries = r.leave(rec)
	case recordWake:
		if _, ok := r.Member(rec.author); ok && len(rec.data) == 8 {
			r.woke[rec.author] = max(r.woke[rec.author], int64(le.Uint64(rec.data)))
		}
	}
	return entries
}

// leave removes a member. An expulsion is void if the member has logged a newer heartbeat
// before it.
func (r *roster) leave(rec record) []cluster.Entry {
	l, ok := decodeLeaving(rec.data)
	if !ok || l.beat != 0 && r.woke[l.who] > l.beat {
		return nil
	}
	delete(r.woke, l.who)
	return r.Leave(cluster.Leave{
		Members: []sheep.Incarnation{l.who}, Time: rec.time, Reason: l.reason, More: rec.kind == recordLeaves,
	})
}

// sorted returns the members in ascending order.
func (r *roster) sorted() []sheep.Incarnation {
	incs := make([]sheep.Incarnation, len(r.Members))
	for i, m := range r.Members {
		incs[i] = m.Incarnation
	}
	slices.Sort(incs)
	return incs
}

const rosterEntry = 16

// marshal encodes the roster for a log file. Each member, in ascending order, has eight
// bytes of incarnation and eight of heartbeat.
func (r *roster) marshal() []byte {
	b := make([]byte, 0, len(r.Members)*rosterEntry)
	for _, inc := range r.sorted() {
		b = le.AppendUint64(b, uint64(inc))
		b = le.AppendUint64(b, uint64(r.woke[inc]))
	}
	return b
}

func decodeRoster(b []byte) roster {
	r := roster{woke: map[sheep.Incarnation]int64{}}
	for ; len(b) >= rosterEntry; b = b[rosterEntry:] {
		inc := sheep.Incarnation(le.Uint64(b))
		r.Members = append(r.Members, cluster.Process{Incarnation: inc})
		r.woke[inc] = int64(le.Uint64(b[8:]))
	}
	return r
}

// leaving is what a leave record tells:
//
//	offset  size  field
//	     0     8  incarnation of who leaves
//	     8     8  its last heartbeat, if it was expelled for lack of a newer one, else 0
//	    16        reason, for people
type leaving struct {
	who    sheep.Incarnation
	beat   int64
	reason string
}

func (l leaving) append(b []byte) []byte {
	b = le.AppendUint64(b, uint64(l.who))
	b = le.AppendUint64(b, uint64(l.beat))
	return append(b, l.reason...)
}

func decodeLeaving(b []byte) (leaving, bool) {
	if len(b) < 16 {
		return leaving{}, false
	}
	return leaving{sheep.Incarnation(le.Uint64(b)), int64(le.Uint64(b[8:])), string(b[16:])}, true
}
