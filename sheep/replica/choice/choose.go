// Package choice decides which of the differing copies of an object is right.
//
// The majority wins, and else the newest copy. The package does no I/O. The background scrub and
// the checks of sheep/admin both use it, so they decide alike.
package choice

import (
	"fmt"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// A Copy is a holder's report on its copy of an object. Err is set if the holder did not
// answer.
type Copy struct {
	Node sheep.Node
	proto.CopyReport
	Err error
}

// readable reports whether the content of the copy is known.
func (c *Copy) readable() bool {
	return c.Err == nil && c.Exists() && c.Bits&proto.CopyBad == 0 && c.Read == proto.ResultSuccess
}

// agrees reports whether both copies are readable and equal.
func (c *Copy) agrees(o *Copy) bool {
	return c.readable() && o.readable() && c.Digest == o.Digest
}

// Same reports whether all copies are there and equal.
func Same(copies []Copy) bool {
	for i := range copies {
		if !copies[i].agrees(&copies[0]) {
			return false
		}
	}
	return len(copies) > 0
}

// Unchanged reports whether two readings of an object's copies gave the same result. Only
// then is a difference real, and not a write in flight.
func Unchanged(a, b []Copy) bool {
	return slices.EqualFunc(a, b, func(a, b Copy) bool {
		return a.Node.Addr == b.Node.Addr && a.Exists() == b.Exists() && a.Digest == b.Digest && a.Read == b.Read &&
			(a.Err == nil) == (b.Err == nil)
	})
}

// A Verdict says which copy of an object is right.
type Verdict struct {
	Right int    // index of the right copy; -1 if there is none, or in a tie
	Wrong []int  // indexes of the copies to replace
	Why   string // for people: why that copy, or why none
}

// ChooseCopy decides between copies that differ. The majority of the readable copies wins,
// else the newest write epoch. With force, the oldest member wins a tie. Unverified copies
// count only if no readable copy is up to date.
func ChooseCopy(copies []Copy, force bool) Verdict {
	v := Verdict{Right: -1}
	voters := electorate(copies)
	if len(voters) == 0 {
		v.Why = "no node has it"
		if slices.ContainsFunc(copies, func(c Copy) bool { return c.Err != nil || c.Exists() }) {
			v.Why = "no copy can be read"
		}
		return v
	}
	if v.Right, v.Why = majority(copies, voters); v.Right < 0 {
		v.Right, v.Why = newest(copies, voters, force)
	}
	if v.Right < 0 {
		return v
	}
	for i := range copies {
		if copies[i].Err == nil && !copies[i].agrees(&copies[v.Right]) {
			v.Wrong = append(v.Wrong, i)
		}
	}
	return v
}

// electorate returns the indexes of the copies that vote.
func electorate(copies []Copy) []int {
	var all, upToDate []int
	for i := range copies {
		if copies[i].readable() {
			all = append(all, i)
			if copies[i].UpToDate() {
				upToDate = append(upToDate, i)
			}
		}
	}
	if len(upToDate) > 0 {
		return upToDate
	}
	return all
}

// majority returns a copy that more than half of the voters agree with, or -1.
func majority(copies []Copy, voters []int) (int, string) {
	for _, i := range voters {
		votes := 0
		for _, k := range voters {
			if copies[i].agrees(&copies[k]) {
				votes++
			}
		}
		switch {
		case len(voters) == 1:
			return i, "the only one that can be relied on"
		case 2*votes > len(voters):
			return i, fmt.Sprintf("%d of %d agree", votes, len(voters))
		}
	}
	return -1, ""
}

// newest returns the copy with the newest write epoch. If several such copies differ, it
// returns -1 unless force is set.
func newest(copies []Copy, voters []int, force bool) (int, string) {
	best := voters[0]
	for _, i := range voters {
		if copies[i].WriteEpoch > copies[best].WriteEpoch {
			best = i
		}
	}
	epoch := copies[best].WriteEpoch
	var rivals []int
	equal := true
	for _, i := range voters {
		if copies[i].WriteEpoch == epoch {
			rivals = append(rivals, i)
			equal = equal && copies[i].agrees(&copies[best])
		}
	}
	if equal {
		return best, fmt.Sprintf("it was written last, in epoch %d", epoch)
	}
	if !force {
		var names []string
		for _, i := range rivals {
			names = append(names, copies[i].Node.String())
		}
		return -1, "the copies of " + strings.Join(names, " and ") + " differ and are equally new"
	}
	for _, i := range rivals {
		if copies[i].Joined < copies[best].Joined {
			best = i
		}
	}
	return best, "of those that are equally new, that of the oldest member"
}
