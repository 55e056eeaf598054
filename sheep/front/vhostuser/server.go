package vhostuser

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"sheepdog/sheep/rpc/wire"
)

const (
	// requestMemory bounds the bytes of the requests in flight of all guests.
	requestMemory = 256 << 20

	// connFiles counts the socket of a connection and its back-end channel.
	connFiles = 2

	// maxFiles bounds the queues. A front end can block one thread with each, and the Go
	// runtime dies at 10000 threads.
	maxFiles = 8192
)

var errNoFiles = errors.New("front ends hold all the file descriptors that they may; raise the limit of open files")

// A Config holds the options of a Server. The zero value works.
type Config struct {
	// MaxFiles bounds the file descriptors that all connections keep: two each, and two
	// for each queue. 0 means the most, which is 8192.
	MaxFiles int

	// DrainTimeout is how long requests may go on after the end of Serve's context. 0
	// means 3 s.
	DrainTimeout time.Duration

	// PollInterval is how often a connection asks for the size of its disk, and tries
	// again to open it. 0 means 1 s.
	PollInterval time.Duration

	Log *slog.Logger
}

// A Server holds the resources that the connections to all exports share.
type Server struct {
	cfg          Config
	files        *semaphore.Weighted
	addressSpace *semaphore.Weighted // bytes
	budget       wire.Budget
	buffers      wire.Buffers
	requests     sync.Pool // of *request
}

// NewServer returns a server without exports.
func NewServer(cfg Config) *Server {
	cfg.DrainTimeout = cmp.Or(cfg.DrainTimeout, 3*time.Second)
	cfg.PollInterval = cmp.Or(cfg.PollInterval, time.Second)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	return &Server{
		cfg:          cfg,
		files:        semaphore.NewWeighted(int64(min(cmp.Or(cfg.MaxFiles, maxFiles), maxFiles))),
		addressSpace: semaphore.NewWeighted(maxAddressSpace),
		budget:       wire.Budget{Size: requestMemory},
		requests:     sync.Pool{New: func() any { return new(request) }},
	}
}

// Serve offers export at l. It may run for many exports at once, and returns when l is
// closed and all its connections have ended.
//
// Closing l leaves the connections alone. When ctx ends, Serve closes l, completes the
// requests that it has begun, flushes, and disconnects the front ends.
func (s *Server) Serve(ctx context.Context, l *net.UnixListener, export Export) {
	var conns sync.WaitGroup
	defer conns.Wait()
	log := &limitedLog{log: s.cfg.Log.With("vdi", export.Name())}
	_ = wire.Accept(ctx, log.log, func(socket net.Conn) { // fails only when the caller closes l
		if !s.files.TryAcquire(connFiles) {
			log.warn("vhost-user connection not accepted", errNoFiles)
			socket.Close()
			return
		}
		conns.Go(func() {
			defer socket.Close()
			defer s.files.Release(connFiles)
			newConn(s, socket.(*net.UnixConn), export, log).serve(ctx)
		})
	}, l)
}

// logInterval is the least time between two equal messages about one export.
const logInterval = 10 * time.Second

// A limitedLog keeps a guest from filling the log.
type limitedLog struct {
	log *slog.Logger

	mu   sync.Mutex
	last map[string]time.Time // guarded by mu; by message
}

func (l *limitedLog) warn(msg string, err error) {
	if l.due(msg) {
		l.log.Warn(msg, "err", err)
	}
}

func (l *limitedLog) due(msg string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.last[msg]) < logInterval {
		return false
	}
	if l.last == nil {
		l.last = make(map[string]time.Time)
	}
	l.last[msg] = time.Now()
	return true
}
