// Package remote sends requests of administration to a cluster, for dog and sheepfs.
//
// A Cluster sends most requests to one daemon, the entry. Questions about one node's
// disk or copies go to that node. The Cluster dials on demand and keeps its
// connections. Concurrent calls share them, so a listing of many VDIs costs few round
// trips.
//
// The package works with our daemons and with those of C Sheepdog. It never prints. An
// answer other than success is a *ResultError, with the text that scripts expect. A
// failed dial is a *ConnectError. After a network error the caller cannot know whether
// the request took effect.
package remote

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"syscall"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// A Conn is a connection to one daemon. It may be used concurrently.
type Conn interface {
	// Do sends a request and waits for its answer. The data of the answer is
	// a prefix of into. A result other than success is not an error.
	Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error)
	Close() error
}

// A Dialer connects to a daemon at host:port, or at unix:path.
type Dialer func(ctx context.Context, addr string) (Conn, error)

// attempts is how often a Cluster dials an address before it gives up.
const attempts = 2

// A ResultError is an answer other than success. errors.Is matches it with the errors
// of package sheep.
type ResultError struct {
	Op     proto.Opcode
	Result proto.Result
	Reason string // why an operation on a disk has failed; may be empty
}

// Error returns the fixed text of the result, followed by the reason.
func (e *ResultError) Error() string {
	if e.Reason != "" {
		return e.Result.String() + ": " + e.Reason
	}
	return e.Result.String()
}

// Unwrap returns the condition that the result stands for.
func (e *ResultError) Unwrap() error { return e.Result.Err() }

// A ConnectError means that a daemon was unreachable. The Cluster has already passed
// each failed attempt to its report function.
type ConnectError struct {
	Addr string
	Err  error
}

// Error returns the line that is reported for a failed attempt.
func (e *ConnectError) Error() string {
	return fmt.Sprintf("failed to connect to %s: %s", e.Addr, errnoText(e.Err))
}

// Unwrap returns the cause.
func (e *ConnectError) Unwrap() error { return e.Err }

// errnoText returns the operating system's words for err.
func errnoText(err error) string {
	text := err.Error()
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		text = errno.Error()
	}
	if text == "" {
		return text
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

// Text returns the text of err for messages. A result has its fixed text, and a
// network error reads "I/O error", as in C's dog.
func Text(err error) string {
	if e, ok := errors.AsType[*orderError](err); ok {
		return e.Error()
	}
	if e, ok := errors.AsType[*ResultError](err); ok {
		return e.Error()
	}
	if errors.Is(err, sheep.ErrDenied) {
		return proto.ResultDenied.String()
	}
	if _, ok := errors.AsType[*ConnectError](err); ok {
		return proto.ResultIO.String()
	}
	if errors.Is(err, sheep.ErrNetwork) {
		return proto.ResultIO.String()
	}
	return err.Error()
}

// Result returns the result that err carries, or ResultSuccess if it carries none. So
// ResultSuccess does not imply that err is nil.
func Result(err error) proto.Result {
	if e, ok := errors.AsType[*ResultError](err); ok {
		return e.Result
	}
	return proto.ResultSuccess
}

// A Cluster is a client of all daemons of one cluster. It is safe for concurrent use.
// It reconnects only after Redial.
type Cluster struct {
	dial   Dialer
	entry  string              // where requests go that any daemon can answer
	report func(*ConnectError) // called after each failed dial
	redial bool

	mu    sync.Mutex
	conns map[string]*link // guarded by mu
	kind  kind             // guarded by mu
}

// A kind says whose daemons a cluster consists of.
type kind int

const (
	unknown kind = iota
	ours
	theirs // C's
)

// A link is the connection to one daemon. The first request dials, and the others wait
// for it.
type link struct {
	dialed chan struct{} // closed when conn and err are set
	conn   Conn
	err    error
}

// broken reports whether the dial has failed, or the connection has ended.
func (l *link) broken() bool {
	if !ended(l.dialed) {
		return false
	}
	return l.err != nil || ended(endOf(l.conn))
}

func ended(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}

// New returns a client of the daemon at entry and its cluster. It dials nothing yet.
// The Cluster calls report after each failed dial, perhaps concurrently.
func New(dial Dialer, entry string, report func(*ConnectError)) *Cluster {
	return &Cluster{dial: dial, entry: entry, report: report, conns: make(map[string]*link)}
}

// Redial makes c dial again after a failed dial or a broken connection. The caller has sent
// no request yet.
func (c *Cluster) Redial() { c.redial = true }

// Close closes all connections, and those that are being dialled.
func (c *Cluster) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var errs []error
	for _, l := range c.conns {
		if ended(l.dialed) && l.conn != nil {
			errs = append(errs, l.conn.Close())
		}
	}
	c.conns = make(map[string]*link)
	return errors.Join(errs...)
}

// conn returns the connection to addr. Without Redial it remembers a failure, so that a
// dead node costs a command only one wait.
func (c *Cluster) conn(ctx context.Context, addr string) (Conn, error) {
	c.mu.Lock()
	l := c.conns[addr]
	first := l == nil || c.redial && l.broken()
	if first {
		l = &link{dialed: make(chan struct{})}
		c.conns[addr] = l
	}
	c.mu.Unlock()
	if first {
		l.conn, l.err = c.dial.connect(ctx, addr, c.report)
		c.settle(addr, l)
		return l.conn, l.err
	}
	select {
	case <-l.dialed:
	case <-ctx.Done(): // the request that dials may be more patient
		if !ended(l.dialed) {
			return nil, context.Cause(ctx)
		}
	}
	return l.conn, l.err
}

// connect dials addr, and reports each failed attempt.
func (dial Dialer) connect(ctx context.Context, addr string, report func(*ConnectError)) (Conn, error) {
	for attempt := 1; ; attempt++ {
		conn, err := dial(ctx, addr)
		if err == nil {
			return conn, nil
		}
		failed := &ConnectError{Addr: plainAddr(addr), Err: err}
		if report(failed); attempt == attempts || errors.Is(err, sheep.ErrDenied) {
			return nil, failed
		}
	}
}

// settle ends the dial of l. It closes the connection if Close has come in between.
func (c *Cluster) settle(addr string, l *link) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if close(l.dialed); c.conns[addr] != l && l.conn != nil {
		l.conn.Close()
	}
}

// plainAddr returns addr as messages show it, without the brackets of IPv6.
func plainAddr(addr string) string {
	return strings.NewReplacer("[", "", "]", "").Replace(addr)
}

// A Request is one request. Its zero fields are right for most operations.
type Request struct {
	Op    proto.Opcode
	Flags proto.Flags // FlagWrite is set by itself if there is data
	Epoch sheep.Epoch
	Body  [32]byte
	Data  []byte
	Into  []byte // buffer for the data of the answer
	To    string // address of the daemon; empty for the entry

	discards bool // states no version, so that zeroes in a map do not pass for a deletion
}

// Do sends r and returns the answer, whose data is a prefix of r.Into. For a result
// other than success it returns both with a *ResultError.
//
// C's daemons crash on opcodes that only ours have. Do never sends them one, and
// answers ResultInvalid in their place.
func (c *Cluster) Do(ctx context.Context, r Request) (proto.Response, []byte, error) {
	if r.Op.Ours() {
		switch ours, err := c.Ours(ctx); {
		case err != nil:
			return proto.Response{}, nil, err
		case !ours:
			return proto.Response{}, nil, &ResultError{Op: r.Op, Result: proto.ResultInvalid}
		}
	}
	to := r.To
	if to == "" {
		to = c.entry
	}
	conn, err := c.conn(ctx, to)
	if err != nil {
		return proto.Response{}, nil, err
	}
	h := proto.Header{
		Version: r.Op.Version(), Op: r.Op, Flags: r.Flags, Epoch: r.Epoch,
		DataLen: uint32(len(r.Into)), Body: r.Body,
	}
	if r.discards {
		h.Version = 0
	}
	if len(r.Data) > 0 {
		h.Flags |= proto.FlagWrite
		h.DataLen = uint32(len(r.Data))
	}
	resp, data, err := conn.Do(ctx, h, r.Data, r.Into)
	if err != nil {
		return resp, nil, fmt.Errorf("%v at %s: %w", r.Op, plainAddr(to), err)
	}
	if resp.Result != proto.ResultSuccess {
		return resp, data, &ResultError{Op: r.Op, Result: resp.Result, Reason: c.reason(ctx, r, resp.Result)}
	}
	return resp, data, nil
}
