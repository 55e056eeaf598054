// Package admin administers a Sheepdog cluster: its volumes, snapshots, nodes and drives.
//
// It is the only home of the rules of administration. The programs dog and sheepfs parse,
// call this package, and print. Together with sheep and sheep/client it promises a stable
// API. The packages below it do not.
//
// A Client groups the calls by subject, as in c.Volumes().Create. All calls follow these rules:
//
//   - A call takes plain arguments or a request, and returns a struct with JSON tags. In JSON,
//     a time is RFC 3339 in UTC, a duration is seconds, and a size is bytes.
//   - CodeOf classifies every error. The text of an error is a sentence for an operator.
//   - A creation or a deletion may be repeated, also after the caller was killed.
//   - No call prints or asks. Long work reports to a Progress, and warnings go to Config.Notify.
//     Where a person should confirm, one call describes the effect and a second one acts.
//   - A call has no timeout of its own. The end of its context interrupts it, but a step that
//     must not stay half done runs to its end. Close aborts that step too.
//
// The package also works with the daemons of C Sheepdog, as far as they have the feature.
package admin

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/registry"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/auth"
)

// A Config holds the options of a Client. Its zero value works for an open cluster.
type Config struct {
	// KeyFile has the cluster key. The Client reads it for each connection, so it follows a
	// rotation. Without it the Client tries DefaultKeyFile, which need not exist.
	KeyFile, DefaultKeyFile string

	// Fallbacks are the addresses of further nodes. The Client enters the cluster through
	// the first one that answers.
	Fallbacks []string

	// NoRedial makes the Client give up a node after its first failure. A short command then
	// waits only once for a dead node.
	NoRedial bool

	// NoWait makes a call fail with InUse while another command has the lock that it needs.
	NoWait bool

	// AwaitGrowth makes an interrupted call wait for the answer to a request that creates or enlarges a
	// volume. So no such request is still on its way when a call has returned.
	AwaitGrowth bool

	// Notify receives the warnings of all calls, perhaps concurrently. It may be nil.
	Notify func(Notice)

	// Location is the zone of the times in messages. The default is UTC.
	Location *time.Location

	// These replace the network, the environment and the clock. Each may be nil.
	Connect func(ctx context.Context, addr string, as auth.Credentials) (remote.Conn, error)
	Getenv  func(string) string
	Now     func() time.Time
	Pause   func(context.Context, time.Duration) error
}

func (c Config) withDefaults() Config {
	c.Location = cmp.Or(c.Location, time.UTC)
	if c.Notify == nil {
		c.Notify = func(Notice) {}
	}
	if c.Connect == nil {
		c.Connect = Connect
	}
	if c.Getenv == nil {
		c.Getenv = os.Getenv
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Pause == nil {
		c.Pause = wait.Sleep
	}
	return c
}

// Connect is the default of Config.Connect.
func Connect(ctx context.Context, addr string, as auth.Credentials) (remote.Conn, error) {
	conn, err := rpc.DialAs(ctx, addr, as)
	if err != nil {
		return nil, err
	}
	return conn, nil
}

// A Notice is a warning that does not fail its call.
type Notice struct {
	Kind NoticeKind `json:"kind"`
	Text string     `json:"text"`
}

// A NoticeKind says who needs a Notice.
type NoticeKind string

// The kinds of notices.
const (
	Warning     NoticeKind = "warning"      // everybody
	Hint        NoticeKind = "hint"         // a person; scripts do not expect it
	DialFailure NoticeKind = "dial-failure" // one for each failed attempt to connect
)

// A Client administers one cluster. It is safe for concurrent use. It dials on demand, and
// dials again after a connection has broken. It does not repeat a call that has failed.
type Client struct{ s *session }

// New returns a client of the cluster that has a node at addr, which is host:port or unix:path.
// That node is the entry node. New dials nothing.
func New(addr string, cfg Config) *Client {
	s := &session{cfg: cfg.withDefaults(), entry: addr}
	s.life, s.end = context.WithCancel(context.Background())
	s.rc = s.connections()
	return &Client{s}
}

// Dial is New, but fails unless a node answers.
func Dial(ctx context.Context, addr string, cfg Config) (*Client, error) {
	c := New(addr, cfg)
	if _, err := c.s.rc.Membership(ctx); err != nil {
		c.Close()
		return nil, Refuse(CodeOf(err), "Failed to reach the cluster: %v", err).because(err)
	}
	return c, nil
}

// Registry returns the table in which the cluster keeps small settings. The packages below this one
// keep their records there.
func (c *Client) Registry() registry.Store { return remote.Registry{Cluster: c.s.rc} }

// Remote returns the requests behind the calls, for the packages below this one. It is no part of
// the stable API.
func (c *Client) Remote() *remote.Cluster { return c.s.rc }

// Close closes all connections. Calls in progress fail, and their locks end.
func (c *Client) Close() error {
	c.s.end()
	return nil
}

// A session is a set of connections. A Client has one, and each call that locks has another.
type session struct {
	cfg   Config
	entry string
	rc    *remote.Cluster
	life  context.Context // the connections close when it ends
	end   context.CancelFunc
}

// private returns a session with connections of its own, which the caller ends. A lock belongs
// to a connection, so concurrent calls must not share the one that locks.
func (s *session) private() *session {
	p := &session{cfg: s.cfg, entry: s.entry}
	p.life, p.end = context.WithCancel(s.life)
	p.rc = p.connections()
	return p
}

// quiet is private for a call whose result names the nodes that it cannot reach. It has no notices.
func (s *session) quiet() *session {
	p := s.private()
	p.cfg.Notify = func(Notice) {}
	return p
}

func (s *session) connections() *remote.Cluster {
	rc := remote.New(s.dial, s.entry, func(e *remote.ConnectError) { s.cfg.Notify(Notice{DialFailure, e.Error()}) })
	if !s.cfg.NoRedial {
		rc.Redial()
	}
	context.AfterFunc(s.life, func() { rc.Close() })
	return rc
}

// dial connects to a node, as an administrator if there is a key.
func (s *session) dial(ctx context.Context, addr string) (remote.Conn, error) {
	keys, err := auth.LoadForClient(s.cfg.KeyFile, s.cfg.DefaultKeyFile)
	if err != nil {
		return nil, fmt.Errorf("%w: %v", sheep.ErrDenied, err) // an errno would pass for that of the socket
	}
	if s.life.Err() != nil {
		return nil, net.ErrClosed
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.life, cancel)()
	as := auth.Credentials{Keys: keys, Role: sheep.RoleAdmin}
	conn, err := s.cfg.Connect(ctx, addr, as)
	for i := 0; err != nil && addr == s.entry && i < len(s.cfg.Fallbacks); i++ {
		conn, err = s.cfg.Connect(ctx, s.cfg.Fallbacks[i], as)
	}
	if err == nil && s.cfg.AwaitGrowth {
		conn = remote.AwaitGrowth(conn)
	}
	return conn, err
}

func (s *session) warn(format string, args ...any) {
	s.cfg.Notify(Notice{Warning, fmt.Sprintf(format, args...)})
}

func (s *session) hint(format string, args ...any) {
	s.cfg.Notify(Notice{Hint, fmt.Sprintf(format, args...)})
}
