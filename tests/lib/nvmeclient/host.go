// Package nvmeclient is an NVMe/TCP host for tests.
//
// It shares no code with the target. A Controller connects as Linux does, with one I/O queue. It
// repeats no command and changes no path, so that a test decides on both.
package nvmeclient

import (
	"net"
	"sync"
	"time"
)

// Discovery is the NQN of the discovery subsystem.
const Discovery = "nqn.2014-08.org.nvmexpress.discovery"

// Options say how a host connects.
type Options struct {
	Dial      func() (net.Conn, error)
	Host      string // its NQN
	Subsystem string
	Namespace uint32 // its id, as a host knows it that reconnects; 0 asks the target
	Digests   bool
	Prove     func(*Queue) error // runs if the target asks for authentication; may be nil
	KeepAlive time.Duration      // what the host promises; the test has to keep the promise
}

// A Controller is one path of a host.
type Controller struct {
	Admin, IO *Queue // IO is nil for discovery
	ID        uint16
	Namespace uint32 // the id that the queues send for the namespace 1

	// Events gets the result of each request for an event. It drops those beyond 64.
	Events chan uint32

	mu     sync.Mutex
	resume chan struct{} // guarded by mu; see Hold
}

// Connect makes and enables a controller.
func Connect(o Options) (_ *Controller, err error) {
	c := &Controller{ID: 0xffff, Events: make(chan uint32, 64)}
	defer func() {
		if err != nil {
			c.Close()
		}
	}()
	if c.Admin, err = c.AddQueue(o, 0); err != nil {
		return nil, err
	}
	if err := c.configure(1); err != nil {
		return nil, err
	}
	if o.Subsystem != Discovery {
		if err := c.findNamespace(o.Namespace); err != nil {
			return nil, err
		}
		if c.IO, err = c.AddQueue(o, 1); err != nil {
			return nil, err
		}
	}
	if _, err := c.Admin.Do(NewCommand(0x09, 0, 0x0b, 1<<8|1<<11|1<<31), nil, nil); err != nil {
		return nil, err
	}
	go c.requestEvents()
	return c, nil
}

func (c *Controller) findNamespace(known uint32) (err error) {
	if c.Namespace = known; known == 0 {
		list := make([]byte, 4096)
		_, err = c.Admin.Do(NewCommand(0x06, 0, 2), nil, list)
		c.Namespace = le.Uint32(list)
	}
	c.Admin.volume = c.Namespace
	return err
}

// AddQueue connects the queue with the id.
func (c *Controller) AddQueue(o Options, id uint16) (*Queue, error) {
	conn, err := o.Dial()
	if err != nil {
		return nil, err
	}
	q, err := Open(conn, o.Digests)
	if err != nil {
		conn.Close()
		return nil, err
	}
	data := make([]byte, 1024)
	le.PutUint16(data[16:], c.ID)
	copy(data[256:512], o.Subsystem)
	copy(data[512:768], o.Host)
	result, err := q.Do(NewCommand(0x7f, 1, uint32(id)<<16, 127, uint32(o.KeepAlive.Milliseconds())), data, nil)
	if err == nil && result>>17&1 != 0 && o.Prove != nil {
		err = o.Prove(q)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	c.ID, q.volume = uint16(result), c.Namespace
	return q, nil
}

func (c *Controller) configure(value uint32) error {
	_, err := c.Admin.Do(NewCommand(0x7f, 0, 0, 0x14, value), nil, nil)
	return err
}

func (c *Controller) requestEvents() {
	for {
		result, err := c.Admin.Do(NewCommand(0x0c, 0), nil, nil)
		if err != nil {
			return
		}
		select {
		case c.Events <- uint32(result):
		default:
		}
		c.mu.Lock()
		resume := c.resume
		c.mu.Unlock()
		if resume != nil {
			select {
			case <-resume:
			case <-c.Admin.Done():
			}
		}
	}
}

// Hold keeps the host from asking for further events, until release is called.
func (c *Controller) Hold() (release func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	resume := make(chan struct{})
	c.resume = resume
	return func() { close(resume) }
}

// Shutdown ends the controller in order.
func (c *Controller) Shutdown() error {
	defer c.Close()
	c.IO.Conn.Close()
	if err := c.configure(1 | 1<<14); err != nil {
		return err
	}
	for {
		if state, err := c.Admin.Do(NewCommand(0x7f, 4, 0, 0x1c), nil, nil); err != nil || state>>2&3 == 2 {
			return err
		}
		time.Sleep(time.Millisecond) // the protocol has no event for it
	}
}

// Close closes the connections.
func (c *Controller) Close() {
	for _, q := range []*Queue{c.IO, c.Admin} {
		if q != nil {
			q.Conn.Close()
		}
	}
}

// Identify returns the data of the controller (1), or the data (0) or the ids (3) of its namespace.
func (c *Controller) Identify(what uint32) ([]byte, error) {
	data := make([]byte, 4096)
	_, err := c.Admin.Do(NewCommand(0x06, 1, what), nil, data)
	return data, err
}

// Log returns n bytes of a log.
func (c *Controller) Log(id uint32, off, n int) ([]byte, error) {
	data, words := make([]byte, n), uint32(n/4-1)
	_, err := c.Admin.Do(NewCommand(0x02, 0, id|words<<16, words>>16, uint32(off)), nil, data)
	return data, err
}

// Optimized reads the state of the path.
func (c *Controller) Optimized() (bool, error) {
	log, err := c.Log(0x0c, 0, 52)
	return log[32] == 1, err
}

// Blocks returns a command for n bytes at off. Both are multiples of 512.
func Blocks(opcode byte, off int64, n int) Command {
	return NewCommand(opcode, 1, uint32(off>>9), uint32(off>>41), uint32(n>>9-1))
}

// Read fills p from byte off.
func (c *Controller) Read(p []byte, off int64) error {
	_, err := c.IO.Do(Blocks(0x02, off, len(p)), nil, p)
	return err
}

// Write writes p at byte off.
func (c *Controller) Write(p []byte, off int64) error {
	_, err := c.IO.Do(Blocks(0x01, off, len(p)), p, nil)
	return err
}

// Flush flushes the namespace.
func (c *Controller) Flush() error {
	_, err := c.IO.Do(NewCommand(0x00, 1), nil, nil)
	return err
}

// Discard deallocates ranges. Each is an offset and a length in bytes.
func (c *Controller) Discard(ranges ...[2]int64) error {
	var data []byte
	for _, r := range ranges {
		data = le.AppendUint64(le.AppendUint32(le.AppendUint32(data, 0), uint32(r[1]>>9)), uint64(r[0]>>9))
	}
	_, err := c.IO.Do(NewCommand(0x09, 1, uint32(len(ranges)-1), 4), data, nil)
	return err
}
