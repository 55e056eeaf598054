package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// Keys administers the cluster key, in the nodes and in the key file of the Config.
type Keys struct{ *session }

// Keys returns the calls on the cluster key.
func (c *Client) Keys() Keys { return Keys{c.s} }

// A Key names a cluster key without giving it away.
type Key struct {
	File        string `json:"file"`
	Fingerprint string `json:"fingerprint,omitzero"`
}

func (s Keys) file() string { return cmp.Or(s.cfg.KeyFile, s.cfg.DefaultKeyFile, auth.NoFile) }

func noKeyFile() error { return Refuse(Invalid, "Please name the key file with --cluster-key") }

// Create creates the key file of a new cluster. It never replaces one.
func (s Keys) Create() (Key, error) {
	file := s.file()
	if file == auth.NoFile {
		return Key{}, noKeyFile()
	}
	switch err := auth.Create(file); {
	case errors.Is(err, fs.ErrExist):
		return Key{}, Refuse(Exists, "%s exists: 'dog key rotate' replaces the key of a running cluster", file)
	case err != nil:
		return Key{}, Refuse(External, "Failed to %v", err)
	}
	return Key{File: file}, nil
}

// checkTimeout bounds Check.
const checkTimeout = 10 * time.Second

// Check returns an error with the code Denied if the entry node refuses the rights of an
// administrator. It ignores all other errors. A caller uses it before work that a denial would leave
// half done, or would make look like damage.
func (s Keys) Check(ctx context.Context) error {
	probe := remote.New(s.dial, s.entry, func(*remote.ConnectError) {})
	defer probe.Close()
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if _, err := probe.Control().LogLevel(ctx); remote.Result(err) == proto.ResultDenied { // harmless, and for administrators
		return requestFailed(err)
	}
	return nil
}

// Rotate replaces the key of a closed cluster, which serves meanwhile. Without force it refuses if
// that would shut out an absent node or a client.
func (s Keys) Rotate(ctx context.Context, force bool) (Key, error) {
	r, err := s.newRotation("key rotate", force)
	if err != nil {
		return Key{}, err
	}
	if r.keys.Open() {
		return Key{}, Refuse(Failed, "%s has no key of a closed cluster: copy it from a node, or close the cluster with 'dog cluster secure'", r.keys.File())
	}
	return r.run(ctx, auth.NewKey())
}

// Secure closes an open cluster, with the key of the key file or else a new one. On a closed cluster
// it only finishes an interrupted run. force is that of Rotate.
func (s Keys) Secure(ctx context.Context, force bool) (Key, error) {
	r, err := s.newRotation("cluster secure", force)
	if err != nil {
		return Key{}, err
	}
	key := r.keys.Secret()
	if key == auth.None() {
		key = auth.NewKey()
	} else if _, err := r.members(ctx); errors.Is(err, auth.ErrOpen) {
		r.keys = r.keys.Opened()
	}
	return r.run(ctx, key)
}

// keyTimeout bounds each contact with a node during a rotation.
const keyTimeout = 30 * time.Second

// A rotation moves all nodes, and the caller's own key file, to one key. The cluster serves
// wherever a rotation stops, and a second one finishes the work.
//
// Each step visits the nodes in the same order and stops at the first error. Of two
// rotations at once, the one that retires the other's key at the first node wins.
type rotation struct {
	s       *session
	keys    *auth.Keyring // the caller's own
	command string        // of dog, which repeats the rotation
	force   bool
}

func (s Keys) newRotation(command string, force bool) (*rotation, error) {
	keys, err := auth.Load(s.file())
	if err != nil {
		return nil, Refuse(External, "Failed to %v", err)
	}
	if keys == nil {
		return nil, noKeyFile()
	}
	return &rotation{s.session, keys, command, force}, nil
}

func (r *rotation) run(ctx context.Context, key auth.Key) (Key, error) {
	losses, err := r.losses(ctx)
	if err != nil {
		return Key{}, Refuse(CodeOf(err), "Nothing was changed: %v", err).because(err)
	}
	for _, loss := range losses {
		r.s.warn("%s", loss)
	}
	if len(losses) > 0 && !r.force {
		return Key{}, Refuse(Failed, "Nothing was changed: -f continues anyway")
	}
	if err := r.keys.Apply(auth.Change{Step: auth.Accept, Key: key}); err != nil { // no node gets a key that the caller could lose
		return Key{}, Refuse(External, "Nothing was changed: %v", err)
	}
	for step := auth.Accept; step <= auth.Retire; step++ {
		if err := r.apply(ctx, auth.Change{Step: step, Key: key}); err != nil {
			return Key{}, Refuse(CodeOf(err), "Stopped in step %d of %d: %v", step, auth.Retire, err).because(err).
				and("The cluster serves, but the change is incomplete: remove the cause, and run 'dog %s' again", r.command)
		}
	}
	return Key{r.keys.File(), fmt.Sprint(key)}, nil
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
	err = r.visit(ctx, r.s.entry, func(ctx context.Context, c *remote.Cluster) error {
		absent, err := c.Control().LeftSince(ctx, r.s.cfg.Now().Add(-goneAfter))
		for _, n := range absent {
			lines = append(lines, fmt.Sprintf("Node %v is absent, and will need a copy of the key file to come back", n))
		}
		return err
	})
	return lines, err
}

// goneAfter is how long a node that has left counts as absent.
const goneAfter = 7 * 24 * time.Hour

// apply makes one change on all nodes, and then in the caller's own file.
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
	err = r.visit(ctx, r.s.entry, func(ctx context.Context, c *remote.Cluster) error {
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
		return r.s.cfg.Connect(ctx, addr, auth.Credentials{Keys: r.keys, Role: sheep.RoleAdmin, Encrypt: true})
	}
	c := remote.New(dial, addr, func(*remote.ConnectError) {})
	defer c.Close()
	err := fn(ctx, c)
	if err != nil && !unreachable(err) { // the others name the node
		return fmt.Errorf("node %s: %w", addr, err)
	}
	return err
}
