package command

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// defaultCopies is the redundancy of a cluster that is formatted without -c.
const defaultCopies = 3

// caution returns the drawing that precedes a dangerous question, with up to five
// lines of text beside it.
func caution(lines ...string) string {
	drawing := []string{`    __`, `   ()'` + "`" + `;`, `   /\|` + "`", `  /  |   `, `(/_)_|_  `}
	at := len(drawing) - len(lines)
	for i, line := range lines {
		drawing[at+i] = fmt.Sprintf("%-9s%s", drawing[at+i], line)
	}
	return strings.Join(drawing, "\n")
}

const sure = "Are you sure you want to continue? [yes/no]: "

// clusterFormat formats the cluster, which destroys all its VDIs. The option -f skips
// the question about that, but not the question about too few zones for -c.
func clusterFormat(ctx context.Context, s *session) error {
	if err := s.awaitJoin(ctx); err != nil {
		return err
	}
	if err := s.checkStrategy(ctx); err != nil {
		return err
	}
	policy := sheep.Replicated(defaultCopies)
	if s.opts.hasPolicy {
		policy = s.opts.policy
	}
	if have := zones(s.nodes.Nodes); policy.Width() > have && (!s.opts.hasPolicy || policy.Width() <= allZones(s.nodes.Nodes)) {
		s.hint("The cluster has only %d zones: objects have fewer than %d copies until there are more", have, policy.Width())
	} else if policy.Width() > have {
		if err := s.confirm(fmt.Sprintf("Number of copies (%d) is larger than number of zones (%d).\n%s", policy.Width(), have, sure)); err != nil {
			return err
		}
	}
	if !s.opts.force {
		if err := s.confirmLoss(ctx); err != nil {
			return err
		}
	}
	s.print("using backend %s store\n", s.opts.store)
	if err := s.checkStore(ctx); err != nil {
		return err
	}
	copies, copyPolicy := policy.Wire()
	body := proto.ClusterBody{
		Ctime: proto.WireTime(s.app.env.Now()), Copies: copies, CopyPolicy: copyPolicy,
		Flags: s.formatFlags(), BlockShift: s.opts.shift,
	}
	if err := s.Format(ctx, s.opts.store, body); err != nil {
		f := failed(err, "Format failed: %s", remote.Text(err))
		if remote.Result(err) != proto.ResultNotSupported {
			f.status = ExitSystem
		}
		return f
	}
	return nil
}

// joinTimeout is how long a format waits for a sheep that has just started, and joinPoll
// how often it looks.
const joinTimeout, joinPoll = 15 * time.Second, 100 * time.Millisecond

// awaitJoin waits until the sheep has joined or founded its cluster. Until then it lists
// only itself, and knows of no VDI.
func (s *session) awaitJoin(ctx context.Context) (err error) {
	for deadline := time.Now().Add(joinTimeout); ; {
		service, _ := remote.Report[report.Service](ctx, s.Cluster, "") // C's daemons do not tell
		if service.Refusal == "" {
			break
		}
		if time.Now().After(deadline) {
			return fail(ExitSystem, "Format failed: %s; the log of the sheep says what it waits for", service.Refusal)
		}
		select {
		case <-time.After(joinPoll):
		case <-ctx.Done():
			return requestFailed(context.Cause(ctx))
		}
	}
	if s.nodes, err = s.Membership(ctx); err != nil {
		return requestFailed(err)
	}
	return nil
}

// allZones counts the zones of gateways, too. C's dog does that, so scripts expect no
// question while there are enough of these.
func allZones(nodes []sheep.Node) int {
	seen := make(map[sheep.ZoneID]bool)
	for _, n := range nodes {
		seen[n.Zone] = true
	}
	return len(seen)
}

// checkStrategy fails unless dog and all nodes agree on -V. A cluster cannot mix fixed
// and automatic weights.
func (s *session) checkStrategy(ctx context.Context) error {
	for _, n := range s.nodes.Nodes {
		if n.VNodes == 0 {
			continue // a gateway has no weight
		}
		info, err := s.Info(ctx, remote.Address(n))
		if err != nil {
			return failed(err, "Failed to get the information of node %v: %s", n, remote.Text(err))
		}
		auto := info.Flags&proto.ClusterAutoVNodes != 0
		if auto && s.opts.fixedVNodes {
			return fail(ExitFailure, "Can not apply the option of '-V', because there are vnode strategy of sheep is auto in the cluster")
		}
		if !auto && !s.opts.fixedVNodes {
			return fail(ExitFailure, "Need to specify the option of '-V', because there are vnode strategy of sheep is fixed in the cluster")
		}
	}
	return nil
}

// confirmLoss asks for confirmation if the cluster has VDIs, even deleted ones.
func (s *session) confirmLoss(ctx context.Context) error {
	used, err := s.Used(ctx)
	if err != nil {
		return failed(err, "Failed to find out whether the cluster is empty: %s", remote.Text(err))
	}
	if len(bytes.Trim(used, "\x00")) == 0 {
		return nil
	}
	return s.confirm(caution("Caution! The cluster is not empty.", sure))
}

// checkStore refuses a store that the daemons do not have.
func (s *session) checkStore(ctx context.Context) error {
	list, err := s.Stores(ctx)
	if err != nil || slices.Contains(strings.Fields(list), s.opts.store) {
		return nil // without a list, the daemon decides
	}
	s.print("Available stores:\n%s\n%s\n", strings.Repeat("-", 39), list)
	return fail(ExitSystem, "Format failed: %s", proto.ResultNoStore)
}

func (s *session) formatFlags() proto.ClusterFlags {
	var flags proto.ClusterFlags
	for _, f := range []struct {
		on   bool
		flag proto.ClusterFlags
	}{
		{s.opts.strict, proto.ClusterStrict},
		{!s.opts.fixedVNodes, proto.ClusterAutoVNodes},
		{s.opts.lock, proto.ClusterLock},
		{s.opts.recycle, proto.ClusterRecycleVIDs},
		{s.opts.avoidDiskFull, proto.ClusterAvoidDiskFull},
	} {
		if f.on {
			flags |= f.flag
		}
	}
	return flags
}
