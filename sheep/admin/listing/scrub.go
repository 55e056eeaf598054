package listing

import (
	"fmt"
	"time"

	"sheepdog/sheep/rpc/report"
)

// A Scrub is the state of a node's background scrub. Its JSON form is fixed.
type Scrub struct {
	On      bool       `json:"on"`
	Running bool       `json:"running"`
	Waiting bool       `json:"waiting"`        // it runs, and waits for recovery or for its hours
	Next    int64      `json:"next,omitempty"` // seconds since 1970
	Last    *ScrubPass `json:"last,omitempty"` // the pass that ended last
	Now     *ScrubPass `json:"now,omitempty"`  // the one that runs
	Left    []string   `json:"left"`           // objects whose copies differ
}

// A ScrubPass is one pass over the objects of a node.
type ScrubPass struct {
	Began     int64  `json:"began"`
	Ended     int64  `json:"ended,omitempty"`
	Compared  uint64 `json:"compared"`
	Differing uint64 `json:"differing"`
	Repaired  uint64 `json:"repaired"`
	Bytes     uint64 `json:"bytes"`
}

// NewScrub converts a node's report.
func NewScrub(r report.Scrub) Scrub {
	s := Scrub{
		On: r.On, Running: r.Running, Waiting: r.Held,
		Next: int64(r.Next), Left: []string{}, Last: newPass(r.Last), Now: newPass(r.Now),
	}
	for _, id := range r.Left {
		s.Left = append(s.Left, id.String())
	}
	return s
}

func newPass(p report.ScrubPass) *ScrubPass {
	if p.Began == 0 {
		return nil
	}
	return &ScrubPass{int64(p.Began), int64(p.Ended), p.Compared, p.Differing, p.Repaired, p.Bytes}
}

// Lines describes the last pass, the current or next one, and each unrepaired object.
func (s Scrub) Lines(zone *time.Location) string {
	at := func(seconds int64) string { return time.Unix(seconds, 0).In(zone).Format(time.DateTime) }
	found := func(p *ScrubPass) string {
		return fmt.Sprintf("%d objects compared, %d differed, %d repaired", p.Compared, p.Differing, p.Repaired)
	}
	lines := "Last scrub: none\n"
	if s.Last != nil {
		lines = fmt.Sprintf("Last scrub: ended %s, %s\n", at(s.Last.Ended), found(s.Last))
	}
	switch {
	case !s.On:
		lines += "Scrub: off\n"
	case s.Now != nil && s.Waiting:
		lines += fmt.Sprintf("Scrub: waiting since recovery is not finished or outside of its hours, %s\n", found(s.Now))
	case s.Now != nil:
		lines += fmt.Sprintf("Scrub: running since %s, %s\n", at(s.Now.Began), found(s.Now))
	case s.Next != 0:
		lines += fmt.Sprintf("Scrub: next at %s\n", at(s.Next))
	}
	for _, id := range s.Left {
		lines += fmt.Sprintf("Copies of object %s differ: dog vdi check\n", id)
	}
	return lines
}
