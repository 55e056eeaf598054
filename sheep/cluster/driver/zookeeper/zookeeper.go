// Package zookeeper is the cluster driver that keeps the log in a ZooKeeper ensemble. A
// sheep serves while it reaches a server that is part of the ensemble's majority. The log
// outlives all sheep. The znodes below the cluster's path are:
//
//	log/NAME           one record; NAME is random
//	checkpoint         names the last record that the checkpoint covers
//	checkpoint/ZXID.N  piece N of the checkpoint, because a znode holds less than 1 MiB
//
// The order of the records is that of the transactions that created them (their zxids).
// Sequential znodes would not do: heartbeats use up their 31 bits.
//
// Records are deleted oldest first. So a process that still finds the last record that it
// has read has missed none. The same test detects an ensemble that has lost its data or
// was restored from a backup.
//
// Nothing depends on a session. After any error the driver opens a new one with the next
// server, and the member stays a member.
package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"

	"sheepdog/sheep/cluster/driver/external"
)

// Defaults of ZooKeeper and of C Sheepdog. C's znodes below the path have other names.
const (
	DefaultPort = 2181
	DefaultPath = "/sheepdog"
)

// redialPause is the time between two sessions.
const redialPause = 100 * time.Millisecond

// New returns a driver for the cluster at an absolute path. It needs at least one server,
// as "host:port".
func New(servers []string, path string, cfg external.Config) *external.Driver {
	return external.New(newLog(servers, path, cfg), cfg)
}

// A log is one process's view of the znodes.
type log struct {
	servers []string        // set once
	path    string          // set once
	cfg     external.Config // set once
	author  string          // set once; begins the names of this process's records

	// Of the goroutine that appends.
	pending []byte // the record that the ensemble has not confirmed
	count   uint64 // of the attempts to append

	// Of the goroutine that reads.
	reader  external.Reader
	last    mark            // the last record that reader has; zero before Restore
	known   map[string]mark // the records in ZooKeeper that need no fetching, by name
	offline bool            // the operator knows of an outage
}

func newLog(servers []string, path string, cfg external.Config) *log {
	return &log{servers: servers, path: path, cfg: cfg.WithDefaults(), author: fmt.Sprintf("%016x-", rand.Uint64())}
}

// A fatalError is an error that a new session cannot mend.
type fatalError struct{ error }

// Run implements external.Log.
func (l *log) Run(ctx context.Context, outbox <-chan []byte, r external.Reader) error {
	l.reader = r
	var closing sync.WaitGroup
	defer closing.Wait()
	for i := rand.IntN(len(l.servers)); ; i++ {
		server := l.servers[i%len(l.servers)]
		err := l.session(ctx, server, outbox, &closing)
		if fatal, ok := errors.AsType[fatalError](err); ok {
			return fatal.error
		}
		if !l.offline && ctx.Err() == nil {
			l.offline = true
			l.cfg.Log.Warn("waiting for ZooKeeper", "server", server, "err", err)
		}
		select {
		case <-time.After(redialPause):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// session reads and appends through one server until the first error. It does not let the
// library reconnect, because a server that has lost its data refuses an old client for
// ever. To close a broken session takes a second, so a goroutine of closing does that.
func (l *log) session(ctx context.Context, server string, outbox <-chan []byte, closing *sync.WaitGroup) error {
	var appending sync.WaitGroup
	defer appending.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	conn, _, err := zk.Connect([]string{server}, l.cfg.Timeout,
		zk.WithDialer(l.dial),
		zk.WithLogger(slog.NewLogLogger(l.cfg.Log.Handler(), slog.LevelDebug)),
		zk.WithEventCallback(func(e zk.Event) {
			if e.State == zk.StateDisconnected {
				cancel(zk.ErrConnectionClosed)
			}
		}))
	if err != nil {
		return err
	}
	closing.Go(func() {
		<-ctx.Done()
		conn.Close()
	})
	if _, err := conn.Sync("/"); err != nil { // this server may lag behind the previous one
		return err
	}
	if l.last == (mark{}) {
		if err := l.restore(conn); err != nil {
			return err
		}
	}
	return l.follow(ctx, conn, sync.OnceFunc(func() {
		if l.offline {
			l.offline = false
			l.cfg.Log.Info("ZooKeeper answers", "server", server)
		}
		appending.Go(func() { cancel(l.append(ctx, conn, outbox)) })
	}))
}

func (l *log) dial(network, address string, timeout time.Duration) (net.Conn, error) {
	conn, err := net.DialTimeout(network, address, timeout)
	if err != nil {
		return nil, err
	}
	return timedConn{conn, l.cfg.Lease() / 2}, nil
}

// A timedConn gives a silent server up in time to renew the lease through another one. The
// library would wait for almost seven session timeouts at the handshake.
type timedConn struct {
	net.Conn
	timeout time.Duration
}

func (c timedConn) Read(p []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(c.timeout)); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}
