package command

import (
	"context"
	"time"

	"sheepdog/sheep/proto"
	"sheepdog/sheep/remote"
)

// noticeDelay is how long a request may take before the user is told that dog waits.
const noticeDelay = 10 * time.Second

// grace is how long an interrupted command may take to end what it has begun.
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

// hungUp returns the failure of a command that was interrupted and could not end what it
// had begun.
func hungUp(err error) error {
	f, ok := err.(*failure)
	if !ok {
		f = interrupted()
	}
	return f.and("The cluster did not answer within %v after the interrupt: it may have done what it was asked last, or do it later", grace)
}

// dialer returns what connects to daemons until last ends, which ends the connections, too.
// Until then requests wait as long as the cluster needs, for a majority that is lost
// perhaps for ever: the first that is late is told.
func (s *session) dialer(last context.Context) remote.Dialer {
	return func(ctx context.Context, addr string) (remote.Conn, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(last, cancel)()
		conn, err := s.app.env.Dial(ctx, addr)
		if err != nil {
			return nil, err
		}
		context.AfterFunc(last, func() { conn.Close() })
		return patientConn{conn, s, addr}, nil
	}
}

// A patientConn is a connection whose requests may be late.
type patientConn struct {
	remote.Conn
	s    *session
	addr string
}

// Do implements remote.Conn.
func (c patientConn) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	late := time.AfterFunc(noticeDelay, func() {
		c.s.late.Do(func() {
			program := c.s.app.env.Program
			c.s.warn("Still waiting for the answer of %s to %v: '%s cluster health' says how the cluster is, '%s node slow' what hangs",
				c.addr, h.Op, program, program)
		})
	})
	defer late.Stop()
	return c.Conn.Do(ctx, h, payload, into)
}
