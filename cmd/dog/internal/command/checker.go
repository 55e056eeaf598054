package command

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"sheepdog/recovery/scrub"
	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/placement"
)

// A checker compares and repairs the copies of objects. It takes no lock, so clients
// may write meanwhile. Package scrub chooses the right copy, so that dog and the
// background scrub decide alike.
type checker struct {
	s     *session
	ring  *placement.Ring
	force bool // decide between copies that are equally new
}

// A repairRow is a copy that was replaced; its JSON form is fixed.
type repairRow struct {
	Object string `json:"object"`
	What   string `json:"what"` // "replica" for a copy that differed, or "missing"
	Node   string `json:"node"` // host:port, whose copy was replaced
	From   string `json:"from"` // host:port of the source
	Why    string `json:"why"`  // why the source was chosen

	Strip *int `json:"strip,omitempty"` // index of a rebuilt strip, which has no single source
}

// A verdict is the result of checking one object.
type verdict struct {
	fixed  []repairRow // what was repaired
	broken []string    // messages about remaining damage
}

func broken(format string, args ...any) verdict {
	return verdict{broken: []string{fmt.Sprintf(format, args...)}}
}

// maxAttempts bounds how often dog reads something again because clients keep changing
// it.
const maxAttempts = 5

// check compares the copies of object id and repairs them. A write in flight also
// makes copies differ, so check repairs only a difference that it sees twice in a row.
func (c *checker) check(ctx context.Context, id sheep.ObjectID, p sheep.Policy) verdict {
	if p.Erasure() {
		return c.checkStrips(ctx, id, p)
	}
	copies := c.queryCopies(ctx, id, p)
	for range maxAttempts {
		if scrub.Same(copies) {
			return verdict{}
		}
		again := c.queryCopies(ctx, id, p)
		if scrub.Unchanged(copies, again) {
			return c.repair(ctx, id, again)
		}
		copies = again
	}
	if slices.ContainsFunc(copies, func(c scrub.Copy) bool { return c.Err != nil }) {
		return c.repair(ctx, id, copies)
	}
	return broken("object %v is being written, it cannot be checked now", id)
}

// queryCopies asks each holder for the digest of its copy.
func (c *checker) queryCopies(ctx context.Context, id sheep.ObjectID, p sheep.Policy) []scrub.Copy {
	holders := c.ring.Place(id, p.Width())
	return slices.Collect(remote.Ordered(slices.Values(holders), len(holders), func(at int) scrub.Copy {
		n := c.ring.Nodes()[at]
		report, err := c.s.Copy(ctx, n, id, c.s.epoch)
		return scrub.Copy{Node: n, CopyReport: report, Err: err}
	}))
}

// repair replaces the copies that differ from the right one. A holder that does not
// answer counts as a failure, but does not stop the repair of the others.
func (c *checker) repair(ctx context.Context, id sheep.ObjectID, copies []scrub.Copy) verdict {
	var v verdict
	present := 0
	for _, copied := range copies {
		if copied.Err != nil {
			v.broken = append(v.broken, fmt.Sprintf("failed to check object %v at %v: %s", id, copied.Node, remote.Text(copied.Err)))
		} else if copied.Exists() {
			present++
		}
	}
	decision := scrub.ChooseCopy(copies, c.force)
	if decision.Right < 0 {
		text := fmt.Sprintf("no majority of %v", id)
		if c.s.interactive() || c.s.opts.verbose || c.s.opts.json {
			text += ": " + decision.Why
		}
		if present == 0 {
			text = fmt.Sprintf("no node has %v", id)
		}
		v.broken = append(v.broken, text)
		return v
	}
	right := copies[decision.Right].Node
	for _, i := range decision.Wrong {
		wrong := copies[i]
		row := repairRow{Object: id.String(), What: "replica", Node: wrong.Node.String(), From: right.String(), Why: decision.Why}
		if !wrong.Exists() {
			row.What = "missing"
		}
		if err := c.s.Repair(ctx, wrong.Node, right, id, c.s.epoch); err != nil {
			v.broken = append(v.broken, fmt.Sprintf("failed to repair object %v at %v: %s", id, wrong.Node, remote.Text(err)))
			continue
		}
		v.fixed = append(v.fixed, row)
	}
	return v
}

// An idSet holds the data objects that were checked, because snapshots and clones
// share them. Any other object belongs to one VDI and comes up only once.
type idSet struct {
	mu    sync.Mutex
	words map[sheep.VDIID][]uint64 // guarded by mu; bit i of word w is the object 64w+i
}

// add puts id into the set and reports whether it is new.
func (s *idSet) add(id sheep.ObjectID) bool {
	if id.Kind() != sheep.KindData {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.words == nil {
		s.words = make(map[sheep.VDIID][]uint64)
	}
	word, bit := int(id.Index()/64), uint64(1)<<(id.Index()%64)
	words := s.words[id.VDI()]
	if word >= len(words) {
		words = append(words, make([]uint64, word+1-len(words))...)
		s.words[id.VDI()] = words
	}
	if words[word]&bit != 0 {
		return false
	}
	words[word] |= bit
	return true
}
