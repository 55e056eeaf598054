package command

import (
	"context"
	"time"

	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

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
	f, ok := err.(*failure)
	if !ok {
		f = interrupted()
	}
	return f.and("The cluster did not answer within %v after the interrupt: it may have done what it was asked last, or do it later", grace)
}

// dialer returns a Dialer whose connections close when last ends. Requests have no
// timeout, because a cluster that has lost its majority may get it back at any time.
func (s *session) dialer(last context.Context) remote.Dialer {
	return func(ctx context.Context, addr string) (remote.Conn, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(last, cancel)()
		conn, err := s.dial(ctx, addr)
		if err != nil {
			return nil, err
		}
		context.AfterFunc(last, func() { conn.Close() })
		return watchedConn{conn, s, addr}, nil
	}
}

// A watchedConn prints a notice for the first request of a session that exceeds
// noticeDelay.
type watchedConn struct {
	remote.Conn
	s    *session
	addr string
}

// Do implements remote.Conn.
func (c watchedConn) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	late := time.AfterFunc(noticeDelay, func() {
		c.s.late.Do(func() {
			program := c.s.app.env.Program
			c.s.hint("Still waiting for the answer of %s to %v: '%s cluster health' says how the cluster is, '%s node slow' what hangs",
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
