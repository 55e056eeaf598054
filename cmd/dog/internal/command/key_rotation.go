package command

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// keyTimeout bounds each contact with a node during a rotation.
const keyTimeout = 30 * time.Second

// A rotation moves all nodes, and dog's own key file, to one key. The cluster serves
// wherever a rotation stops, and a second one finishes the work.
//
// Each step visits the nodes in the same order and stops at the first error. Of two
// rotations at once, the one that retires the other's key at the first node wins.
type rotation struct {
	s    *session
	keys *auth.Keyring // dog's own
}

func newRotation(s *session) (*rotation, error) {
	keys, err := auth.Load(s.keyFile())
	if err != nil {
		return nil, fail(ExitSystem, "Failed to %v", err)
	}
	if keys == nil {
		return nil, errNoKeyFile()
	}
	return &rotation{s, keys}, nil
}

func (r *rotation) run(ctx context.Context, key auth.Key) error {
	losses, err := r.losses(ctx)
	if err != nil {
		return failed(err, "Nothing was changed: %v", err)
	}
	for _, loss := range losses {
		r.s.warn("%s", loss)
	}
	if len(losses) > 0 && !r.s.opts.force {
		return fail(ExitFailure, "Nothing was changed: -f goes on all the same")
	}
	if err := r.keys.Apply(auth.Change{Step: auth.Accept, Key: key}); err != nil { // no node gets a key that dog could lose
		return fail(ExitSystem, "Nothing was changed: %v", err)
	}
	for step := auth.Accept; step <= auth.Retire; step++ {
		if err := r.apply(ctx, auth.Change{Step: step, Key: key}); err != nil {
			return failed(err, "Stopped in step %d of %d: %v", step, auth.Retire, err).
				and("The cluster serves, but the change is incomplete: remove the cause, and run '%s %s' again", r.s.app.env.Program, r.s.fullName())
		}
	}
	r.s.print("The cluster is closed, and its nodes accept only the key with the fingerprint %v.\n", key)
	r.s.print("Copy %s to absent and future nodes, and to other machines that run dog or sheepfs.\n", r.keys.File())
	return nil
}

// losses returns a line for each node and client that the rotation would shut out. It fails
// if a member cannot take part.
func (r *rotation) losses(ctx context.Context) (lines []string, err error) {
	err = r.eachNode(ctx, func(ctx context.Context, c *remote.Cluster, n sheep.Node) error {
		access, err := remote.Report[report.Access](ctx, c, "")
		if err == nil && access.KeyFile == "" {
			return errors.New("it has no place for a key; restart it without --cluster-key " + auth.NoFile)
		}
		for _, host := range access.Unlisted {
			lines = append(lines, fmt.Sprintf("Node %v has a client at %v, which will need the key or an entry in sheep --clients", n, host))
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	err = r.visit(ctx, r.s.entry(), func(ctx context.Context, c *remote.Cluster) error {
		absent, err := absentNodes(ctx, c, r.s.app.env.Now())
		for _, n := range absent {
			lines = append(lines, fmt.Sprintf("Node %v is absent, and will need a copy of the key file to come back", n))
		}
		return err
	})
	return lines, err
}

// goneAfter is how long a node that has left counts as absent.
const goneAfter = 7 * 24 * time.Hour

// absentNodes returns the recent members whose addresses no present member has. It reads
// the epoch log, because healing forgets a node as soon as it needs none of its copies.
// A node that was drained has left for good.
func absentNodes(ctx context.Context, c *remote.Cluster, now time.Time) ([]sheep.Node, error) {
	m, err := c.Membership(ctx)
	if err != nil {
		return nil, err
	}
	epochs, _, err := c.Epochs(ctx, m.Epoch, len(m.Nodes))
	known := m.Nodes
	for _, e := range epochs { // newest first
		for _, n := range e.Nodes {
			if !slices.ContainsFunc(known, func(k sheep.Node) bool { return k.Addr == n.Addr }) {
				known = append(known, n)
			}
		}
		if now.Sub(e.Time) > goneAfter {
			break
		}
	}
	return slices.DeleteFunc(known[len(m.Nodes):], func(n sheep.Node) bool { return remote.LeftDrained(epochs, n) }), err
}

// apply makes one change on all nodes, and then in dog's own file.
func (r *rotation) apply(ctx context.Context, change auth.Change) error {
	err := r.eachNode(ctx, func(ctx context.Context, c *remote.Cluster, _ sheep.Node) error {
		_, _, err := c.Do(ctx, remote.Request{Op: proto.OpChangeKeys, Data: change.Append(nil)})
		if errors.Is(err, sheep.ErrSystem) {
			return errors.New("it cannot write its key file; its log says why")
		}
		return err
	})
	if err == nil && change.Step != auth.Retire {
		err = r.keys.Reload() // a node may share the file, and another rotation may have won there
	}
	if err != nil {
		return err
	}
	return r.keys.Apply(change)
}

// eachNode visits each member once, also those that join meanwhile.
func (r *rotation) eachNode(ctx context.Context, fn func(context.Context, *remote.Cluster, sheep.Node) error) error {
	visited := make(map[netip.AddrPort]bool)
	for {
		nodes, err := r.members(ctx)
		nodes = slices.DeleteFunc(nodes, func(n sheep.Node) bool { return visited[n.Addr] })
		if len(nodes) == 0 {
			return err
		}
		for _, n := range nodes {
			visited[n.Addr] = true
			if err := r.visit(ctx, remote.Address(n), func(ctx context.Context, c *remote.Cluster) error { return fn(ctx, c, n) }); err != nil {
				return err
			}
		}
	}
}

func (r *rotation) members(ctx context.Context) (nodes []sheep.Node, err error) {
	err = r.visit(ctx, r.s.entry(), func(ctx context.Context, c *remote.Cluster) error {
		m, err := c.Membership(ctx)
		nodes = m.Nodes
		return err
	})
	return nodes, err
}

// visit calls fn with a new TLS connection to addr. An earlier connection may rest on a key
// that is about to retire.
func (r *rotation) visit(ctx context.Context, addr string, fn func(context.Context, *remote.Cluster) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, keyTimeout, fmt.Errorf("no answer in %v", keyTimeout))
	defer cancel()
	dial := func(ctx context.Context, addr string) (remote.Conn, error) {
		return r.s.app.env.Dial(ctx, addr, auth.Credentials{Keys: r.keys, Role: sheep.RoleAdmin, Encrypt: true})
	}
	c := remote.New(dial, addr, func(*remote.ConnectError) {})
	defer c.Close()
	err := fn(ctx, c)
	if err != nil && !unreachable(err) { // the others name the node
		return fmt.Errorf("node %s: %w", addr, err)
	}
	return err
}
