package nbd

import (
	"crypto/tls"
	"log/slog"
	"net"
	"time"

	"sheepdog/sheep/rpc/wire"
)

// Config holds the choices of a Server. Zero fields mean their defaults.
type Config struct {
	// TLS, if it is set, is offered to clients, on every kind of listener. With
	// TLSRequire nothing is told to a client before TLS is up.
	TLS        *tls.Config
	TLSRequire bool

	// Admit decides on each new connection before the server sends anything; nil admits
	// all. The server calls leave when the connection has ended, admitted or not.
	Admit func(net.Conn) (leave func(), ok bool)

	DefaultExport string // what the empty name means; "" means nothing
	ReadOnly      bool   // refuse all writes

	// MaxConns bounds the connections of one source (256); see wire.Door. Only a
	// connection that is still in its handshake is evicted for a new one.
	MaxConns int

	// MaxInFlight bounds the bytes of the in-flight requests of all connections (128
	// MiB). MaxInFlightConn bounds those of one connection (half of that). See
	// wire.Budget.
	MaxInFlight     int64
	MaxInFlightConn int64

	// MaxRequest bounds the payload of a request (32 MiB). Clients are told.
	MaxRequest uint32

	// HandshakeTimeout is how long a client may take from connecting to the
	// first request (30 s). The server's own time does not count, and each successful
	// INFO starts the time anew.
	HandshakeTimeout time.Duration

	// StallTimeout is how long a client may make no progress within a reply or a payload
	// (60 s). Then it is cut off. While others wait for memory it has less time: see
	// wire.Watchdog.
	StallTimeout time.Duration

	// DrainTimeout is how long requests in flight and flushes may take when the
	// server ends (30 s).
	DrainTimeout time.Duration

	Log *slog.Logger // nothing is logged by default
}

// Limits that no configuration changes.
const (
	maxOption  = 64 << 10 // of option data that is looked at
	skipOption = 1 << 20  // of option data that is read and thrown away
	maxOptions = 1 << 15  // options without a successful INFO between them

	minRequest = 64 << 10 // of MaxRequest
	minCost    = 1 << 10  // what the smallest request takes out of the budget
	maxExtents = 4096     // descriptors in a block status reply
	maxChunks  = 64       // chunks in the reply to a read

	keepScratch = 8 << 10 // of what a recycled request keeps for heads of replies

	maxWorkers  = 256         // of a connection
	keepWorkers = 64          // of them that wait for work
	logInterval = time.Second // between two lines of the log about failed requests of a connection

	lendFrom = 16 << 10 // bytes of a reply from which the writer does not copy it
)

func (cfg Config) withDefaults() Config {
	or := func(p *time.Duration, d time.Duration) {
		if *p <= 0 {
			*p = d
		}
	}
	or(&cfg.HandshakeTimeout, 30*time.Second)
	or(&cfg.StallTimeout, 60*time.Second)
	or(&cfg.DrainTimeout, 30*time.Second)
	if cfg.MaxConns <= 0 {
		cfg.MaxConns = 256
	}
	if cfg.MaxRequest == 0 {
		cfg.MaxRequest = 32 << 20
	}
	cfg.MaxRequest = min(max(cfg.MaxRequest, minRequest), wire.MaxBuffer)
	largest := wire.BufferSize(int(cfg.MaxRequest))
	if cfg.MaxInFlight <= 0 {
		cfg.MaxInFlight = 128 << 20
	}
	cfg.MaxInFlight = max(cfg.MaxInFlight, 4*largest)
	if cfg.MaxInFlightConn <= 0 {
		cfg.MaxInFlightConn = cfg.MaxInFlight / 2
	}
	cfg.MaxInFlightConn = min(max(cfg.MaxInFlightConn, largest), cfg.MaxInFlight)
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return cfg
}
