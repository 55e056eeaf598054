package sheep

import "context"

// A Caller says on whose behalf a request is made. It travels in the request's Ref. A
// link that passes on other terms makes a copy, and no link keeps a Caller after it has
// answered. The nil *Caller and the zero Caller stand for the node itself.
type Caller struct {
	Client Client
	Waits  bool // a client waits for the answer, so its deadline applies

	// Present ends when the client has gone; nil means with the request's own context.
	// A change that has begun runs to its end all the same. A change that still waits is
	// given up: the client may have repeated it elsewhere and written newer data since.
	Present context.Context

	Claim Claim       // nil if the request needs no attachment
	Grant Grant       // nil unless the request is part of a plan or of an admitted request
	From  Incarnation // the gateway that has forwarded the request; 0 if none has

	// WriteBack says that the client flushes, and accepts the object cache of its gateway.
	WriteBack bool
}

// NewCaller returns the caller for the requests of c on a new connection.
func NewCaller(c Client) Caller { return Caller{Client: c, Waits: true} }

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

// Granted reports whether the request has a Grant.
func (c *Caller) Granted() bool { return c != nil && c.Grant != nil }

// Forwarded reports whether another gateway has sent the request itself. A part of such a
// request does not count.
func (c *Caller) Forwarded() bool { return c != nil && c.From != 0 && c.Grant == nil }

// Check is Claim.Check. It allows every change if there is no Claim.
func (c *Caller) Check(v VDIID) (asOf uint32, err error) {
	if c == nil || c.Claim == nil {
		return 0, nil
	}
	return c.Claim.Check(v)
}

// WithoutClaim returns a copy of c that needs no attachment.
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

// A Claim says what a connection may change.
type Claim interface {
	// Check returns nil if the connection may change the VDI. asOf is then the low half of
	// the log index at which that was true. The error matches ErrVDILocked if the client may
	// not have the disk, and ErrOvertaken if it may have given the connection up.
	Check(v VDIID) (asOf uint32, err error)
}

// A Grant is the right to write VDIs without admission by the gateway. The executor of
// a plan has it for the VDIs that the plan has frozen.
type Grant interface {
	// Generation returns the generation to write vdi under, or 0 if the grant does not
	// cover that VDI.
	Generation(vdi VDIID) Generation
}
