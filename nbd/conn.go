package nbd

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep/base/block"
	"sheepdog/sheep/rpc/wire"
)

// A conn is one client.
type conn struct {
	srv      *Server
	log      *slog.Logger
	raw      *wire.Intake // the socket, without TLS
	origin   wire.Source
	delivery *wire.DeliveryTracker // of replies that the device has to know of
	client   block.Client
	presence presence
	closed   atomic.Bool // the server has closed the socket

	// Owned by the goroutine that serves the connection.
	nc      net.Conn // raw, or TLS over it
	exports Exports  // what this client is offered
	in      *wire.Reader
	source  source
	opts    options
	reply   []byte    // option replies not yet written
	due     time.Time // the client must have chosen its export by then

	// Set when the handshake is over.
	ctx   context.Context // of device calls
	dev   block.Device
	info  Info
	flags uint16
	grown atomic.Uint64 // the size that the device has last told
	out   *wire.Writer

	reader  reader
	workers workers
	memory  memory

	lastLogged atomic.Int64 // when a failed request was logged, in nanoseconds
}

// A reader is the state of reading requests. When a request that runs inline takes long,
// another goroutine takes this state over.
type reader struct {
	queued bool // replies were appended to out and not flushed
	end    bool // DISC was read

	latency    [2]wire.Latency // of small reads and of small writes
	inline     wire.Inline
	successors sync.WaitGroup // the goroutines that read after the first
	last       chan error     // what the last of them ended with

	limits sync.Mutex
	until  time.Time   // guarded by limits; when all reading ends, once the server drains
	ending atomic.Bool // no request is read any more
}

func newConn(s *Server, nc net.Conn) *conn {
	c := &conn{
		srv: s, raw: &wire.Intake{Conn: nc}, origin: wire.SourceOf(nc), delivery: wire.NewDeliveryTracker(nc), nc: nc,
		exports: s.exports, log: s.cfg.Log.With("client", clientName(nc)),
	}
	c.in, c.source = wire.NewReader(c.raw, &s.buffers), source{c: c, from: c.raw}
	return c
}

func clientName(nc net.Conn) string {
	if a := nc.RemoteAddr(); a != nil && a.String() != "" && a.String() != "@" {
		return a.String()
	}
	return "unix"
}

// serve runs the connection from the first byte to the last.
func (c *conn) serve(ctx context.Context) {
	defer c.raw.Close()
	defer c.in.Close()
	c.ctx, c.client = ctx, block.Client{Addr: clientName(c.raw), Conn: c.raw.Conn, Present: c.presence.of, Left: c.presence.left.Load, Barrier: c.raw.Barrier}
	c.presence.begin(ctx)
	defer c.presence.end(nil)
	c.due = time.Now().Add(c.srv.cfg.HandshakeTimeout)
	c.raw.SetDeadline(c.due)
	err := c.handshake(ctx)
	switch {
	case errors.Is(err, errAborted), errors.Is(err, io.EOF):
		return
	case err != nil:
		c.log.Info("nbd handshake ended", "err", err)
		return
	}
	if err := c.transmit(); err != nil {
		c.log.Info("nbd connection ended", "err", err)
	}
}

// limitRead sets the limit of the next reads, or clears it if t is zero. It cannot lift
// the deadline that drain has set.
func (c *conn) limitRead(t time.Time) {
	c.reader.limits.Lock()
	defer c.reader.limits.Unlock()
	if !c.reader.until.IsZero() && (t.IsZero() || t.After(c.reader.until)) {
		t = c.reader.until
	}
	c.raw.SetReadDeadline(t)
}

// idleOut ends a handshake that waits for the client.
func (c *conn) idleOut() { c.raw.SetReadDeadline(wire.Past) }

// drain stops reading, and returns at once. Requests that were read get their answers.
// The others get none, so the client repeats them; an error would reach the guest.
func (c *conn) drain() {
	c.reader.limits.Lock()
	defer c.reader.limits.Unlock()
	c.reader.ending.Store(true)
	c.presence.endForLong(errShutdown)
	c.reader.until = wire.Past
	c.raw.SetReadDeadline(wire.Past)
}

// mayLog limits the rate of log lines about failed requests.
func (c *conn) mayLog() bool {
	now, last := time.Now().UnixNano(), c.lastLogged.Load()
	return now-last > int64(logInterval) && c.lastLogged.CompareAndSwap(last, now)
}

// close ends the transmission: what is in flight runs to its end, then the
// device is flushed and closed.
func (c *conn) close(err error) error {
	c.presence.left.Store(c.reader.end || err == io.EOF && !c.reader.ending.Load())
	orderly := c.reader.end || err == io.EOF || errors.Is(err, os.ErrDeadlineExceeded) && c.srv.ending()
	if orderly {
		err = nil
	} else {
		c.out.Fail(net.ErrClosed) // nobody is there to read replies
	}
	c.finishRequests()
	if orderly {
		c.out.Drain()
		c.delivery.Collect()
	}
	c.out.Close(net.ErrClosed)
	if ferr := c.dev.Flush(c.ctx); ferr != nil {
		c.log.Error("nbd export not flushed", "err", ferr)
	}
	if cerr := c.dev.Close(); cerr != nil {
		c.log.Error("nbd export not closed", "err", cerr)
	}
	if errors.Is(err, io.EOF) {
		return nil // as most clients do it
	}
	return err
}

// finishRequests waits for the requests in flight. A client that ends in order may still read
// their answers, and so may the client of a draining server until it hangs up.
func (c *conn) finishRequests() {
	c.reader.limits.Lock() // waits until drain has set its deadline
	draining := c.reader.ending.Load()
	c.reader.limits.Unlock()
	switch {
	case c.reader.end:
	case draining:
		defer wire.WatchHangUp(c.raw, c.presence.gone)()
	default:
		c.presence.gone()
	}
	c.reader.successors.Wait()
	c.workers.finish()
}

// startTLS puts TLS over the connection. c.raw stays the plain socket, so other goroutines
// can still end the connection through it.
func (c *conn) startTLS(ctx context.Context) (err error) {
	t := tls.Server(c.raw, c.srv.cfg.TLS)
	if err := t.HandshakeContext(ctx); err != nil {
		return err
	}
	if certs := t.ConnectionState().PeerCertificates; len(certs) > 0 {
		c.client.Name = certs[0].Subject.CommonName
		if certified, ok := c.exports.(CertifiedExports); ok {
			c.exports, err = certified.For(certs[0])
		}
	}
	c.nc, c.source.from = t, t
	c.in.SetSource(t)
	return err
}
