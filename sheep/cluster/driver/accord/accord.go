// Package accord is the cluster driver for Accord, a coordination service that its authors
// gave up in 2012. It exists because early versions of C Sheepdog had one. Nobody should
// choose it today.
//
// All sheep write to one file and watch it. The server sends each write to all watchers,
// with its data and in one order. Package broadcast makes a log of that. The driver never
// reads the server's store, which does not survive a power failure.
//
// Several Accord servers disagree silently after a partition or a restart. So the driver
// stops when it sees clients of two servers.
package accord

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/driver/broadcast"
	"sheepdog/sheep/cluster/driver/external"
)

// DefaultPort is where an Accord server listens unless it is told otherwise.
const DefaultPort = 9090

// busFile is the file that all sheep write and watch.
const busFile = "/sheepdog/bus"

// dialTimeout bounds one attempt to connect and to set the watch.
const dialTimeout = 5 * time.Second

var errSeveralServers = fmt.Errorf("%w: several Accord servers have clients, and they may disagree: run exactly one", sheep.ErrInvalid)

// New returns a driver for the cluster on the server at "host:port".
func New(server string, cfg external.Config) *external.Driver {
	return external.New(broadcast.New(func(ctx context.Context) (broadcast.Bus, error) { return dial(ctx, server) }, cfg), cfg)
}

// A client is a connection that watches busFile.
type client struct {
	conn *net.TCPConn
	in   *bufio.Reader
	id   uint32 // of the latest request
}

func dial(ctx context.Context, server string) (broadcast.Bus, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", server)
	if err != nil {
		return nil, fmt.Errorf("accord: %w", err)
	}
	c := &client{conn: conn.(*net.TCPConn), in: bufio.NewReader(conn)}
	if err := c.watch(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("accord: watch %s at %s: %w", busFile, server, err), c.Close())
	}
	return c, nil
}

// watch sets the watch. It first waits for the event that announces this client, because
// the server drops events until then.
func (c *client) watch(ctx context.Context) error {
	defer c.closeAtEnd(ctx)()
	if err := c.conn.SetLinger(0); err != nil { // the server ignores an orderly close for a minute
		return err
	}
	f, err := c.next()
	if err == nil {
		_, err = c.conn.Write(watchRequest(c.id, busFile, watchAll))
	}
	for err == nil && f.kind != kindReply {
		f, err = c.next()
	}
	return err
}

func (c *client) closeAtEnd(ctx context.Context) (stop func() bool) {
	return context.AfterFunc(ctx, func() { c.Close() })
}

// next returns the next frame. A refused request and a second server are errors.
func (c *client) next() (frame, error) {
	f, err := readFrame(c.in)
	switch {
	case err != nil:
		return f, err
	case f.kind == kindReply && f.code != 0:
		return f, fmt.Errorf("the server answers %#x", f.code)
	case f.is(eventJoined) && !oneServer(f.args[1]):
		return f, errSeveralServers
	}
	return f, nil
}

// oneServer reports whether all clients in a list have the same server. A client has eight
// bytes, and the first four name its server.
func oneServer(clients []byte) bool {
	for id := range slices.Chunk(clients, 8) {
		if len(id) < 8 || le.Uint32(id) != le.Uint32(clients) {
			return false
		}
	}
	return true
}

// Send does not wait for the reply; Receive checks it.
func (c *client) Send(ctx context.Context, data []byte) error {
	defer c.closeAtEnd(ctx)()
	c.id++
	if _, err := c.conn.Write(writeRequest(c.id, busFile, data)); err != nil {
		return fmt.Errorf("accord: %w", err)
	}
	return nil
}

func (c *client) Receive(ctx context.Context, deliver func(host uint32, data []byte)) error {
	defer c.closeAtEnd(ctx)()
	for {
		f, err := c.next()
		if err != nil {
			return fmt.Errorf("accord: %w", err)
		}
		if f.is(eventCreated) {
			deliver(0, f.args[1])
		}
	}
}

// Hosts returns 1: all clients get the order of the one server.
func (c *client) Hosts() int { return 1 }

func (c *client) Close() error { return c.conn.Close() }
