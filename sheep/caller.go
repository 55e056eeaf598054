package sheep

import (
	"context"
	"time"
)

// A Caller says on whose behalf a request is made. It travels in the request's Ref. A
// link that passes on other terms makes a copy, and no link keeps a Caller after it has
// answered. The nil *Caller and the zero Caller stand for the node itself.
type Caller struct {
	Client  Client
	Visitor *Visitor // of the client's connection; nil if no client waits for the answer

	// Present ends when the client has gone; nil means with the request's own context.
	// A change that has begun runs to its end all the same. A change that still waits is
	// given up: the client may have repeated it elsewhere and written newer data since.
	Present context.Context

	Claim  Claim // nil if no VDI lock restricts the request
	Grant  Grant // nil unless the request is part of a plan or of an admitted request
	Origin Origin

	// Greeted, unless it is zero, is when this node ended a handshake with the client. No
	// request of the connection is older.
	Greeted time.Time

	// WriteBack says that the client flushes, and accepts the object cache of its gateway.
	WriteBack bool
}

// NewCaller returns the caller for the requests of c on a new connection.
func NewCaller(c Client) Caller { return Caller{Client: c, Visitor: newVisitor()} }

// Copy returns *c, or the zero Caller if c is nil.
func (c *Caller) Copy() Caller {
	if c == nil {
		return Caller{}
	}
	return *c
}

// Waiting returns the context in which a request waits before it begins. ctx is the
// request's own context.
func (c *Caller) Waiting(ctx context.Context) context.Context {
	if c == nil || c.Present == nil {
		return ctx
	}
	return c.Present
}

// Arrival returns the Origin of the request. A request without one arrives now.
func (c *Caller) Arrival() Origin {
	if c == nil || c.Origin.Arrived.IsZero() {
		return Origin{Arrived: time.Now()}
	}
	return c.Origin
}

// Granted reports whether the request has a Grant.
func (c *Caller) Granted() bool { return c != nil && c.Grant != nil }

// Forwarded reports whether another gateway has sent the request itself. A part of such a
// request does not count.
func (c *Caller) Forwarded() bool { return c != nil && c.Origin.From != 0 && c.Grant == nil }

// IsClient reports whether the request is that of a client, here or at the gateway that has
// forwarded it. A part of such a request does not count.
func (c *Caller) IsClient() bool {
	return c.Forwarded() || c != nil && c.Visitor != nil && c.Grant == nil
}

// Check is Claim.Check. It allows every change if there is no Claim.
func (c *Caller) Check(v VDIID) (asOf uint32, err error) {
	if c == nil || c.Claim == nil {
		return 0, nil
	}
	return c.Claim.Check(v)
}

// WithoutClaim returns a copy of c that no VDI lock restricts.
func (c *Caller) WithoutClaim() *Caller {
	free := c.Copy()
	free.Claim = nil
	return &free
}

// A Client names the sender of a request, for people.
type Client struct {
	Kind string // "native", "nbd", "vhost-user", "sheepfs", or "node" for a gateway that forwards
	Addr string // host:port, or "unix"
}

func (c Client) String() string {
	if c == (Client{}) {
		return "-"
	}
	return c.Kind + " " + c.Addr
}

// A Claim says what a client may change, in clusters that lock disks.
type Claim interface {
	// Check returns ErrVDILocked if the client has lost the lock of the VDI, or another
	// client has it. Otherwise asOf is the low half of the log index at which that was
	// true, or 0 if no lock concerns the client.
	Check(v VDIID) (asOf uint32, err error)
}

// A Grant is the right to write VDIs without admission by the gateway. The executor of
// a plan has it for the VDIs that the plan has frozen.
type Grant interface {
	// Generation returns the generation to write vdi under, or 0 if the grant does not
	// cover that VDI.
	Generation(vdi VDIID) Generation
}

// An Origin says how a client's request has reached the gateway that orders it.
type Origin struct {
	From    Incarnation // the gateway that has forwarded it; 0 if none has
	Arrived time.Time   // the request reached the client's gateway then, or later

	// MapWait is how long the request then waited for the disk's map. It is not forwarded.
	MapWait time.Duration
}
