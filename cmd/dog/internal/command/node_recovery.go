package command

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep/admin/listing"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// A recoveryRow is a node in recovery; its JSON form is fixed.
type recoveryRow struct {
	nodeRow
	Finished uint64 `json:"finished"` // objects
	Total    uint64 `json:"total"`

	Bytes  uint64  `json:"bytes"`      // fetched
	Left   uint64  `json:"bytes_left"` // at most
	Rate   uint64  `json:"bytes_per_second"`
	ETA    float64 `json:"eta_seconds"`     // 0 if not known
	Later  uint64  `json:"waiting_objects"` // for absent nodes
	Awaits float64 `json:"waits_seconds"`   // remaining heal delay; -1 is for ever

	active  bool
	err     error
	healing report.Healing
}

// nodeRecoveryInfo shows which nodes are in recovery.
func nodeRecoveryInfo(ctx context.Context, s *session) error {
	switch {
	case s.opts.progress:
		return s.followRecovery(ctx)
	case s.opts.watch && !s.opts.json:
		return s.watchRecovery(ctx)
	}
	rows, status := s.recoveryRows(ctx)
	if s.opts.json {
		if err := s.writeJSON(rows); err != nil {
			return err
		}
	} else {
		s.printRecoveries(rows)
	}
	if status != ExitSuccess {
		return quiet(status)
	}
	return nil
}

// recoveryRows returns the nodes that are in recovery. For a node that does not answer
// it prints a warning and sets the exit status.
func (s *session) recoveryRows(ctx context.Context) (rows []recoveryRow, status int) {
	rows = []recoveryRow{}
	for r := range remote.Ordered(slices.Values(s.nodeRows()), queryWidth, func(n nodeRow) recoveryRow {
		state, err := s.Recovery(ctx, remote.Address(s.nodes.Nodes[n.ID]))
		r := recoveryRow{nodeRow: n, Finished: state.Finished, Total: state.Total, active: state.Active, err: err}
		if !r.active && state.Phase == proto.RecoveryRunning {
			s.hint("Node %d cannot finish without absent nodes: see '%s node recovery waiting'", n.ID, s.app.env.Program)
		}
		if r.active {
			r.addHealing(remote.Report[report.Healing](ctx, s.Cluster, remote.Address(s.nodes.Nodes[n.ID])))
		}
		return r
	}) {
		if r.err != nil {
			f := failed(r.err, "Failed to get recovery state of node %d: %s", r.ID, remote.Text(r.err))
			s.warn("%v", f)
			status = f.status
		} else if r.active {
			rows = append(rows, r)
		}
	}
	return rows, status
}

func (s *session) printRecoveries(rows []recoveryRow) {
	if !s.opts.raw {
		s.print("%s", listing.Recoveries)
	}
	for _, r := range rows {
		s.printRecovery(r)
	}
}

// watchRecovery prints the table every second, until every node has finished or only
// waits for absent nodes. On a terminal each table overwrites the previous one.
func (s *session) watchRecovery(ctx context.Context) error {
	for lines := 0; ; {
		rows, status := s.recoveryRows(ctx)
		switch {
		case status != ExitSuccess:
			lines = 0 // do not overwrite the warning
		case lines > 0 && s.app.env.StdoutWidth > 0:
			s.print("\x1b[%dA\x1b[J", lines)
		}
		s.printRecoveries(rows)
		if err := s.out.Flush(); err != nil {
			return fail(ExitSystem, "Failed to write the output: %v", err)
		}
		if !slices.ContainsFunc(rows, recoveryRow.goesOn) && status == ExitSuccess {
			return nil
		}
		lines = strings.Count(listing.Recoveries, "\n") + len(rows)
		if err := s.app.env.Pause(ctx, time.Second); err != nil {
			return nil // an interrupt is how watching ends
		}
		var err error
		if s.nodes, err = s.Membership(ctx); err != nil {
			return requestFailed(err)
		}
	}
}

// goesOn reports whether the node can make progress without the absent nodes.
func (r recoveryRow) goesOn() bool { return !waits(r.healing) || r.Finished+r.Later < r.Total }

func (s *session) printRecovery(r recoveryRow) {
	n := s.nodes.Nodes[r.ID]
	if s.opts.raw {
		s.print("%d %v %d %d %d %d\n", r.ID, n, r.VNodes, r.Zone, r.Finished, r.Total)
		return
	}
	line := listing.Recovery(r.ID, n, proto.RecoveryState{Finished: r.Finished, Total: r.Total})
	s.print("%s%s\n", strings.TrimSuffix(line, "\n"), r.details())
}

// addHealing adds the figures of a healing report. It ignores an error, because C's
// daemons have no such report.
func (r *recoveryRow) addHealing(h report.Healing, err error) {
	if err != nil {
		return
	}
	r.healing = h
	r.Bytes, r.Left, r.Rate, r.ETA, r.Later = h.Bytes, h.Left, h.Rate, h.ETA.Seconds(), h.Later
	if left := leastLeft(h); left == proto.Forever {
		r.Awaits = -1
	} else if h.Later > 0 {
		r.Awaits = left.Seconds()
	}
}

// leastLeft returns the time until the first heal delay expires, or 0 if no object
// waits.
func leastLeft(h report.Healing) time.Duration {
	if h.Later == 0 || len(h.Absent) == 0 {
		return 0
	}
	return slices.MinFunc(h.Absent, func(a, b report.AbsentNode) int { return cmp.Compare(a.Left, b.Left) }).Left
}

// details returns the text after C's columns. Scripts cut the line by position, so new
// figures go at its end.
func (r *recoveryRow) details() string {
	var b strings.Builder
	if r.Total > 0 {
		fmt.Fprintf(&b, "  %d/%d objects", r.Finished, r.Total)
	}
	if r.Bytes > 0 {
		fmt.Fprintf(&b, ", %s fetched", units.Human(r.Bytes))
	}
	if r.Left > 0 && r.Rate > 0 {
		fmt.Fprintf(&b, ", %s/s", units.Human(r.Rate))
	}
	if r.ETA >= 1 {
		fmt.Fprintf(&b, ", %s left", shortDuration(r.healing.ETA))
	}
	if waits(r.healing) {
		fmt.Fprintf(&b, "; %s", waitText(r.healing))
	}
	return b.String()
}

// waits reports whether there are objects that wait for absent nodes.
func waits(h report.Healing) bool { return h.Later > 0 && len(h.Absent) > 0 }

// waitText says how many objects wait, for which nodes, and for how long.
func waitText(h report.Healing) string {
	var names []string
	for _, a := range h.Absent {
		names = append(names, a.Node.String())
	}
	if leastLeft(h) == proto.Forever {
		return fmt.Sprintf("%d objects wait until %s is back", h.Later, strings.Join(names, " or "))
	}
	return fmt.Sprintf("%d objects wait for %s for %s", h.Later, strings.Join(names, " and "), shortDuration(leastLeft(h)))
}

// followRecovery shows a progress bar for the entry node. It returns when that node
// has finished or only waits for absent nodes.
func (s *session) followRecovery(ctx context.Context) error {
	var bar *progress
	phase := proto.RecoveryPhase(math.MaxUint32)
	for {
		state, err := s.Recovery(ctx, "")
		if err != nil {
			return requestFailed(err)
		}
		if h, err := remote.Report[report.Healing](ctx, s.Cluster, ""); err == nil && waits(h) && h.Finished+h.Later >= h.Total {
			bar.finish()
			s.print("%s\n", waitText(h))
			return nil
		}
		if !state.Active {
			bar.finish()
			return nil
		}
		if state.Phase != phase {
			phase = state.Phase
			switch phase {
			case proto.RecoveryPreparing:
				s.print("preparing a checked object list...\n")
			case proto.RecoveryNotifying:
				s.print("notifying a completion of recovery...\n")
			}
		}
		if phase == proto.RecoveryRunning {
			if bar == nil {
				bar = s.newProgress(s.out, s.app.env.StdoutWidth, state.Total, func(n uint64) string { return fmt.Sprint(n) })
			}
			bar.set(state.Finished)
		}
		if err := s.app.env.Pause(ctx, time.Second); err != nil {
			return err
		}
	}
}

// A waitingRow is an object that a node cannot bring up to date; its JSON form is
// fixed.
type waitingRow struct {
	nodeRow
	Object string `json:"object"` // empty for objects that only absent nodes may know
	Since  int64  `json:"since"`  // seconds since 1970
	Reason string `json:"reason"`
}

// nodeRecoveryWaiting shows the objects that recovery cannot bring up to date yet.
func nodeRecoveryWaiting(ctx context.Context, s *session) error {
	type answer struct {
		node nodeRow
		list report.Waiting
		err  error
	}
	rows := []waitingRow{}
	status := ExitSuccess
	if !s.opts.raw && !s.opts.json {
		s.print("  Id   Object            Since                Reason\n")
	}
	for a := range remote.Ordered(slices.Values(s.nodeRows()), queryWidth, func(n nodeRow) answer {
		list, err := remote.Report[report.Waiting](ctx, s.Cluster, remote.Address(s.nodes.Nodes[n.ID]))
		return answer{n, list, err}
	}) {
		if a.err != nil {
			f := failed(a.err, "Failed to get what node %d waits for: %s", a.node.ID, remote.Text(a.err))
			s.warn("%v", f)
			status = f.status
			continue
		}
		for _, o := range a.list.Objects {
			row := waitingRow{nodeRow: a.node, Since: o.Since, Reason: o.Reason}
			if o.ID != 0 {
				row.Object = o.ID.String()
			}
			rows = append(rows, row)
			s.printWaiting(row)
		}
		if more := int(a.list.Total) - len(a.list.Objects); more > 0 {
			s.warn("node %d has %d more", a.node.ID, more)
		}
	}
	if s.opts.json {
		if err := s.writeJSON(rows); err != nil {
			return err
		}
	}
	if status != ExitSuccess {
		return quiet(status)
	}
	return nil
}

func (s *session) printWaiting(r waitingRow) {
	reason := strings.ReplaceAll(r.Reason, "\n", "; ")
	switch {
	case s.opts.json:
	case s.opts.raw:
		s.print("%d %s %d %s\n", r.ID, cmp.Or(r.Object, "-"), r.Since, reason)
	default:
		s.print("%4d   %-16s  %s  %s\n", r.ID, cmp.Or(r.Object, "any other"), time.Unix(r.Since, 0).In(s.app.env.Location).Format(time.DateTime), reason)
	}
}
