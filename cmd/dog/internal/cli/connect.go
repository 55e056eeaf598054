package cli

import (
	"cmp"
	"context"
	"time"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/proto"
)

// connect sets s.Client, which dials at its first request. Requests have no timeout, because a
// cluster that has lost its majority may get it back at any time.
func (s *Session) connect() {
	s.Client = admin.New(s.Entry(), admin.Config{
		KeyFile: s.keyFile, DefaultKeyFile: s.Env.KeyFile, NoRedial: true, Notify: s.notify,
		Location: s.Env.Location, Connect: s.dial, Getenv: s.Env.Getenv, Now: s.Env.Now, Pause: s.Env.Pause,
	})
}

// notify prints a notice. A terminal gets the line of a failed dial once. A script gets one for each
// attempt, as from C's dog.
func (s *Session) notify(n admin.Notice) {
	if n.Kind == admin.DialFailure {
		if _, again := s.dialErrors.LoadOrStore(n.Text, nil); again && s.Interactive() {
			return
		}
	}
	if n.Kind != admin.Hint || s.Interactive() {
		s.Warn("%v", n.Text)
	}
}

func (s *Session) dial(ctx context.Context, addr string, as auth.Credentials) (remote.Conn, error) {
	conn, err := s.Env.Dial(ctx, addr, as)
	if err != nil {
		return nil, err
	}
	return watchedConn{conn, s, addr}, nil
}

// noticeDelay is how long a request may take before dog prints a notice.
const noticeDelay = 10 * time.Second

// grace is how long an interrupted command may take to finish its current step.
const grace = 5 * time.Second

// outlive returns a context that ends grace after ctx, or when the caller calls end.
func outlive(ctx context.Context) (last context.Context, end func()) {
	last, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		select {
		case <-last.Done():
		case <-time.After(grace):
			cancel()
		}
	})
	return last, func() {
		stop()
		cancel()
	}
}

// hungUp returns the failure of a command whose grace ran out. The outcome of its last
// request is unknown.
func hungUp(err error) error {
	f := interrupted()
	if worded(err) {
		f = FailureOf(err)
	}
	return f.And("The cluster did not answer within %v after the interrupt: it may have done what it was asked last, or do it later", grace)
}

// A watchedConn prints a notice for the first request of a session that exceeds
// noticeDelay.
type watchedConn struct {
	remote.Conn
	s    *Session
	addr string
}

// Do implements remote.Conn.
func (c watchedConn) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	late := time.AfterFunc(noticeDelay, func() {
		c.s.late.Do(func() {
			program := c.s.Env.Program
			c.s.Hint("Still waiting for the answer of %s to %v: '%s cluster health' says how the cluster is, '%s node slow' what hangs",
				c.addr, h.Op, program, program)
		})
	})
	defer late.Stop()
	resp, data, err := c.Conn.Do(ctx, h, payload, into)
	if resp.Result == proto.ResultDenied {
		c.s.explainDenial(c.addr)
	}
	return resp, data, err
}

// explainDenial prints, once, what the user lacks.
func (s *Session) explainDenial(addr string) {
	s.denied.Do(func() {
		file := cmp.Or(s.keyFile, s.Env.KeyFile, auth.NoFile)
		if file == auth.NoFile {
			file = auth.DefaultFile
		}
		s.Warn("Permission denied by %s: this needs the cluster key; copy the key file of a node to %s, and run %s as its owner",
			addr, file, s.Env.Program)
	})
}
