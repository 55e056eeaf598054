package state

import (
	"slices"

	"sheepdog/sheep"
)

// MaxMessage bounds the data of one message, in bytes.
const MaxMessage = 128 << 10

// MaxJoin bounds the data of a join entry, in bytes.
const MaxJoin = 1 << 20

// An EntryKind is the type of a log entry.
type EntryKind uint8

// The kinds of entries, as logs have them: never renumber.
const (
	EntryJoin    EntryKind = 1 // Member asks to be a member; Data is its hello
	EntryLeave   EntryKind = 2 // Member is gone; Data is the reason, for people
	EntryMessage EntryKind = 3 // Member proposed Data
)

// An Entry is one step of the cluster's log.
type Entry struct {
	Index  uint64 // larger than that of any entry before it, in the life of the cluster
	Kind   EntryKind
	Member sheep.Incarnation
	Time   int64 // when it was proposed, by the proposer's clock: nanoseconds since 1970
	Data   []byte

	// More makes a join or leave one step with the next entry. A step costs one epoch,
	// however many nodes restart or are expelled in it. If no member is alive, the next
	// entry may come much later.
	More bool

	// Fork marks a leave after which the log continues without its lost end. Other nodes
	// may then know newer epochs than the log.
	Fork bool
}

// maxAhead bounds the numbers that a sequence keeps beyond a missing one.
const maxAhead = 4096

// A dedupWindow remembers which of a member's proposals were applied: all up to
// low, and those in ahead, which is sorted. A number that stays missing while
// maxAhead later ones come counts as applied.
type dedupWindow struct {
	low   uint64
	ahead []uint64
}

// add reports whether n is new, and remembers it.
func (q *dedupWindow) add(n uint64) bool {
	i, found := slices.BinarySearch(q.ahead, n)
	if n <= q.low || found {
		return false
	}
	q.ahead = slices.Insert(q.ahead, i, n)
	if len(q.ahead) > maxAhead {
		q.low = q.ahead[0] - 1
	}
	k := 0
	for k < len(q.ahead) && q.ahead[k] == q.low+1 {
		q.low++
		k++
	}
	q.ahead = slices.Delete(q.ahead, 0, k)
	return true
}
