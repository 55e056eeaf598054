package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/volume/inode"
)

// The defaults of a format.
const (
	DefaultCopies = 3
	DefaultStore  = "plain"
)

// A FormatRequest describes an empty cluster.
type FormatRequest struct {
	Store         string       // empty means DefaultStore
	Redundancy    sheep.Policy // zero means DefaultCopies
	BlockShift    uint8        // of new volumes; 0 means the default
	Strict        bool         // refuse to write while copies are missing
	FixedVNodes   bool         // each node says how many vnodes it has
	Locks         bool         // a volume has one writer at a time
	RecycleIDs    bool         // use the numbers of deleted VDIs again
	AvoidDiskFull bool         // do not recover what would fill drives
}

// Zones counts the failure domains of a cluster.
type Zones struct {
	Storing int `json:"storing"`
	All     int `json:"all"` // with those of gateways
}

// PrepareFormat waits for an entry node that has just started, and refuses a format that the nodes
// do not agree with. It changes nothing.
func (s Cluster) PrepareFormat(ctx context.Context, r FormatRequest) (Zones, error) {
	if err := checkLayout(r.Redundancy, r.BlockShift); err != nil {
		return Zones{}, err
	}
	if err := s.awaitJoin(ctx); err != nil {
		return Zones{}, err
	}
	m, err := s.members(ctx)
	if err != nil {
		return Zones{}, err
	}
	all := make(map[sheep.ZoneID]bool)
	for _, n := range m.Nodes {
		all[n.Zone] = true
	}
	return Zones{zones(m.Nodes), len(all)}, s.checkStrategy(ctx, m.Nodes, r.FixedVNodes)
}

// joinTimeout is how long a format waits for a sheep that has just started, and joinPoll
// how often it looks.
const joinTimeout, joinPoll = 15 * time.Second, 100 * time.Millisecond

// awaitJoin waits until the sheep has joined or founded its cluster. Until then it lists
// only itself, and knows of no VDI.
func (s Cluster) awaitJoin(ctx context.Context) error {
	for deadline := time.Now().Add(joinTimeout); ; {
		service, _ := remote.Report[report.Service](ctx, s.rc, "") // C's daemons do not tell
		if service.Refusal == "" {
			return nil
		}
		if time.Now().After(deadline) {
			return Refuse(Unreachable, "Format failed: %s; the log of the sheep says what it waits for", service.Refusal)
		}
		select {
		case <-time.After(joinPoll):
		case <-ctx.Done():
			return requestFailed(context.Cause(ctx))
		}
	}
}

// checkStrategy fails unless all nodes agree with fixed. A cluster cannot mix fixed
// and automatic weights.
func (s Cluster) checkStrategy(ctx context.Context, nodes []sheep.Node, fixed bool) error {
	for _, n := range nodes {
		if n.VNodes == 0 {
			continue // a gateway has no weight
		}
		info, err := s.rc.Info(ctx, remote.Address(n))
		if err != nil {
			return failed(err, "Failed to get the information of node %v", n)
		}
		auto := info.Flags&proto.ClusterAutoVNodes != 0
		if auto && fixed {
			return Refuse(Failed, "Can not apply the option of '-V', because there are vnode strategy of sheep is auto in the cluster")
		}
		if !auto && !fixed {
			return Refuse(Failed, "Need to specify the option of '-V', because there are vnode strategy of sheep is fixed in the cluster")
		}
	}
	return nil
}

// IsEmpty reports whether the cluster has no volumes, not even deleted ones.
func (s Cluster) IsEmpty(ctx context.Context) (bool, error) {
	used, err := s.rc.Used(ctx)
	if err != nil {
		return false, failed(err, "Failed to find out whether the cluster is empty")
	}
	return inode.IsZero(used), nil
}

// A StoreError is the cause of an Error for a store that the nodes do not have.
type StoreError struct{ Available []string }

func (e *StoreError) Error() string { return proto.ResultNoStore.String() }

// Format formats the cluster, which destroys all its volumes.
func (s Cluster) Format(ctx context.Context, r FormatRequest) error {
	if _, err := s.PrepareFormat(ctx, r); err != nil {
		return err
	}
	store := cmp.Or(r.Store, DefaultStore)
	if list, err := s.rc.Control().Stores(ctx); err == nil && !slices.Contains(strings.Fields(list), store) { // without a list, the daemon decides
		return failed(&StoreError{strings.Fields(list)}, "Format failed")
	}
	body := proto.ClusterBody{Ctime: proto.WireTime(s.cfg.Now()), BlockShift: r.BlockShift}
	body.Copies, body.CopyPolicy = cmp.Or(r.Redundancy, sheep.Replicated(DefaultCopies)).Wire()
	for flag, on := range map[proto.ClusterFlags]bool{
		proto.ClusterStrict: r.Strict, proto.ClusterAutoVNodes: !r.FixedVNodes, proto.ClusterLock: r.Locks,
		proto.ClusterRecycleVIDs: r.RecycleIDs, proto.ClusterAvoidDiskFull: r.AvoidDiskFull,
	} {
		if on {
			body.Flags |= flag
		}
	}
	if err := s.rc.Control().Format(ctx, store, body); err != nil {
		return failed(err, "Format failed")
	}
	return nil
}

// A ForcedRecovery describes what Recovery.Force would give up.
type ForcedRecovery struct {
	// Without a majority, the cluster continues with the members in Kept, and gives up those in Gone.
	NoMajority bool             `json:"no_majority"`
	Kept       []netip.AddrPort `json:"kept"`
	Gone       []netip.AddrPort `json:"gone"`

	Forked string `json:"forked,omitempty"` // a node that may have writes which this side lacks
}

// PrepareForce describes a forced recovery, and warns of a fork. It changes nothing.
func (s Recovery) PrepareForce(ctx context.Context) (f ForcedRecovery) {
	lost, ok := errors.AsType[*remote.LostMajority](s.rc.Majority(ctx))
	if !ok {
		return f
	}
	for _, n := range lost.Kept {
		f.Kept = append(f.Kept, n.Addr)
	}
	for _, n := range lost.Gone {
		f.Gone = append(f.Gone, n.Addr)
	}
	fork, _ := remote.Report[report.Fork](ctx, s.rc, "")
	if f.NoMajority, f.Forked = true, fork.Node; f.Forked != "" {
		s.warn("Caution: %s", fork.Warning())
	}
	return f
}

// Force makes the cluster run without the members that are missing. What only they have is lost.
// Without a majority the nodes that are left restart, and Force waits for them.
func (s Recovery) Force(ctx context.Context, f ForcedRecovery) error {
	ours, _ := s.rc.Ours(ctx) // the node may not answer afterwards
	restarts, err := s.rc.Control().ForceRecover(ctx)
	if ours && restarts && !f.NoMajority { // the node did not know the members, as one that was set back does not
		return s.awaitRestart(ctx, "the nodes have restarted for a lost majority, and do not serve", serves)
	}
	if f.Forked != "" && errors.Is(err, sheep.ErrInvalid) {
		return Refuse(Failed, "The other side still runs: stop %s and the nodes of its cluster first", f.Forked)
	}
	if err != nil || !f.NoMajority {
		return forceFailed(err)
	}
	return s.awaitRestart(ctx, fmt.Sprintf("not all of the %d nodes have come back", len(f.Kept)),
		func(ctx context.Context, c *remote.Cluster) (bool, error) { return revive(ctx, c, len(f.Kept)) })
}

func forceFailed(err error) error {
	if remote.Result(err) == proto.ResultForceRecover {
		return Refuse(Failed, "failed to execute request, %s", Reason(err)).because(err)
	}
	return responseFailed(err)
}

// How long Force waits for the surviving nodes to restart, and how often it polls.
const (
	survivorsTimeout = time.Minute
	survivorsPause   = 250 * time.Millisecond
)

// awaitRestart follows the request that has made the survivors of a lost majority restart. It repeats
// step on new connections until that is done. Until then the error of step gives the reason.
func (s Recovery) awaitRestart(ctx context.Context, failure string, step func(context.Context, *remote.Cluster) (done bool, err error)) error {
	over := time.After(survivorsTimeout)
	for {
		c := remote.New(s.dial, s.entry, func(*remote.ConnectError) {})
		done, err := step(ctx, c)
		if c.Close(); done {
			return err
		}
		select {
		case <-time.After(survivorsPause):
		case <-over:
			return Refuse(Failed, "%s: %v", failure, err).
				and("Start the missing nodes, or abandon them too, and then force recovery again.")
		case <-ctx.Done():
			return interrupted()
		}
	}
}

// serves is a step of awaitRestart that is done when the cluster serves.
func serves(ctx context.Context, c *remote.Cluster) (done bool, err error) {
	_, state, err := c.Epochs(ctx, 1, 0)
	err = cmp.Or(err, state)
	return err == nil, err
}

// revive is a step of awaitRestart. When the cluster has a leader and want members, it gives up the
// data of the other nodes.
func revive(ctx context.Context, c *remote.Cluster, want int) (done bool, err error) {
	peers, err := remote.Report[report.Members](ctx, c, "")
	if err != nil {
		return false, err
	}
	leads, members := false, 0
	for _, p := range peers {
		leads = leads || p.Leader
		if p.Member {
			members++
		}
	}
	if !leads || members < want {
		return false, fmt.Errorf("%d have", members)
	}
	_, err = c.Control().ForceRecover(ctx)
	switch remote.Result(err) {
	case proto.ResultForceRecover, proto.ResultWaitForFormat:
		return true, nil // there is nothing to wait for
	}
	if unreachable(err) {
		return false, err
	}
	return true, forceFailed(err)
}
