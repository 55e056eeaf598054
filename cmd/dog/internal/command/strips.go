package command

import (
	"cmp"
	"context"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// epochPause is how long dog waits for the nodes to agree on a new epoch.
const epochPause = 500 * time.Millisecond

// A stripMap is a map of strips with the members that its nodes are indexes of.
type stripMap struct {
	proto.StripMap
	members []sheep.Node
}

// askStrips repeats ask until one epoch has lasted through it, maxAttempts times at most.
// Rebuilt has the strips of all attempts.
func (s *session) askStrips(ctx context.Context, ask func() (proto.StripMap, error)) (stripMap, error) {
	before, err := s.Membership(ctx)
	if err != nil {
		return stripMap{}, err
	}
	var rebuilt uint32
	for try := 1; ; try++ {
		m, err := ask()
		rebuilt |= m.Rebuilt
		after, unknown := s.Membership(ctx)
		switch {
		case unknown != nil:
			return stripMap{}, unknown
		case err == nil && after.Epoch == before.Epoch:
			m.Rebuilt = rebuilt
			return stripMap{m, after.Nodes}, nil
		case try == maxAttempts, err != nil && !sheep.NextEpoch.MayCure(err):
			return stripMap{}, cmp.Or(err, sheep.ErrAgain)
		case err != nil:
			if err := s.app.env.Pause(ctx, time.Duration(try)*epochPause); err != nil {
				return stripMap{}, err
			}
		}
		before = after
	}
}

// checkStrips has the primary of an erasure-coded object verify and repair it. Only the
// primary can keep the writer away meanwhile.
func (c *checker) checkStrips(ctx context.Context, id sheep.ObjectID, p sheep.Policy) (v verdict) {
	m, err := c.s.askStrips(ctx, func() (proto.StripMap, error) { return c.s.CheckStrips(ctx, id, p) })
	switch lost := m.Missing(); {
	case err != nil:
		return broken("failed to check object %v: %s", id, remote.Text(err))
	case m.Result != proto.ResultSuccess && lost > int(p.Parity):
		return broken("failed to rebuild object %v. %d copies get lost, more than %d", id, lost, p.Parity)
	case m.Result == proto.ResultIO:
		return broken("object %v is inconsistent", id)
	case m.Result != proto.ResultSuccess:
		return broken("failed to check %s", m.Reason)
	case !m.Exists:
		return broken("no node has %v", id)
	}
	for index, at := range m.Nodes {
		if m.Rebuilt&(1<<index) != 0 && at != proto.NoNode {
			v.fixed = append(v.fixed, repairRow{Object: id.String(), What: "missing", Node: m.members[at].String(), Strip: &index})
		}
	}
	return v
}

// A stripRow is one strip of an object; its JSON form is fixed.
type stripRow struct {
	Index int    `json:"index"`
	Kind  string `json:"kind"` // "data" or "parity"
	Node  string `json:"node"` // host:port; empty if no node has a current strip
}

// locateStrips returns the strips of an erasure-coded object, for -v and --json. Without
// these options the output stays that of C's dog.
func (s *session) locateStrips(ctx context.Context, id sheep.ObjectID, p sheep.Policy) (rows []stripRow) {
	if !p.Erasure() || !s.opts.verbose && !s.opts.json {
		return nil
	}
	m, err := s.askStrips(ctx, func() (proto.StripMap, error) { return s.LocateStrips(ctx, id, p) })
	if err != nil && remote.Result(err) != proto.ResultInvalid { // C's daemons do not tell
		s.warn("Failed to locate the strips of %v: %s", id, remote.Text(err))
	}
	if m.Reason != "" {
		s.warn("%v", m.Reason)
	}
	for index, at := range m.Nodes {
		row := stripRow{Index: index, Kind: "data"}
		if index >= int(p.Data) {
			row.Kind = "parity"
		}
		if m.Exists && at != proto.NoNode {
			row.Node = m.members[at].String()
		}
		rows = append(rows, row)
	}
	return rows
}

func (s *session) printStrips(p sheep.Policy, rows []stripRow) {
	if len(rows) > 0 {
		s.print("\nThe current strips (%v):\n", p)
	}
	for _, r := range rows {
		s.print("%2d %-6s %s\n", r.Index, r.Kind, cmp.Or(r.Node, "missing"))
	}
}
