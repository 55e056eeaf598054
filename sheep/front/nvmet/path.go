package nvmet

import (
	"context"
	"errors"
	"sync"
	"syscall"
)

// A host that gives a controller up repeats its commands on another path. That path may be much
// older than the commands, and the first target may still run them, or receive them, any time
// later. So a path changes the namespace only under a grant, which takes two steps:
//
//  1. The path claims the namespace. That fences all other paths of the host.
//  2. It completes the host's request for an event, and waits for the next such request.
//
// A host has one such request at a time, so it has sent the second after the claim. It had not given
// the controller up then. If it does later, the path that gets the repeated commands has to claim
// anew, and fences this one. tests/model/paths.pml has the model.
//
// The path with the grant is "optimized" in the terms of asymmetric namespace access, and all
// others are "non-optimized". So a host keeps its changes on one path.

// errYields sends a change back to the host, because another of its paths has taken the grant.
var errYields = errors.New("another path has claimed the namespace")

// A grant is a Writer that has passed both steps.
type grant struct {
	Writer
	users sync.WaitGroup // changes in flight; grows under path.mu while the grant is current
}

// A path is the standing of one controller among those of its host.
type path struct {
	turn    chan struct{}  // semaphore of one; held while a command gets a grant
	closing sync.WaitGroup // of former grants

	mu        sync.Mutex
	current   *grant // guarded by mu; nil without a grant
	optimized bool   // guarded by mu; from the claim until its loss
	changes   uint64 // guarded by mu; of optimized
	followed  bool   // guarded by mu; the host reads the state of its paths
	yielding  bool   // guarded by mu; such a host has yet to read of the loss
	refusal   error  // guarded by mu; why the host may never write through this controller
}

// change runs the change of r under a grant.
func (c *controller) change(r *request) error {
	for {
		g, err := c.grant()
		if err != nil {
			return err
		}
		err = c.apply(r, g.Writer)
		fenced := err != nil && errors.Is(err, syscall.ESHUTDOWN) && g.Fenced()
		if g.users.Done(); !fenced {
			return err
		}
		if c.lose(g) {
			return errYields // two paths must not take the grant from each other without end
		}
	}
}

// grant returns the current grant, and gets one if there is none. The caller is one of its users.
func (c *controller) grant() (*grant, error) {
	p := &c.path
	if g, err := p.use(); g != nil || err != nil {
		return g, err
	}
	select {
	case p.turn <- struct{}{}:
		defer func() { <-p.turn }()
	case <-c.active.Done():
		return nil, context.Canceled
	}
	if g, err := p.use(); g != nil || err != nil {
		return g, err
	}
	w, err := c.ns.Claim(c.active)
	if err != nil {
		return nil, p.refuse(err)
	}
	p.mu.Lock()
	p.optimized, p.changes = true, p.changes+1
	p.mu.Unlock()
	if !c.events.roundTrip(c.active, pathEvent) {
		return nil, errors.Join(context.Canceled, w.Close())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.current = &grant{Writer: w}
	p.current.users.Add(1)
	return p.current, nil
}

// use adds a user to the current grant. It returns neither that nor an error if the caller has to
// get a grant.
func (p *path) use() (*grant, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.current != nil:
		p.current.users.Add(1)
		return p.current, nil
	case p.yielding:
		return nil, errYields
	}
	return nil, p.refusal
}

// refuse returns the error of a claim. It remembers a refusal, so that later changes fail at once.
func (p *path) refuse(err error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if errors.Is(err, syscall.EPERM) {
		p.refusal = err
	}
	return err
}

// checkPath notices the loss of the grant while no change does.
func (c *controller) checkPath() {
	if g, _ := c.path.use(); g != nil {
		fenced := g.Fenced()
		if g.users.Done(); fenced {
			c.lose(g)
		}
	}
}

// lose gives up g, which is fenced. It reports whether the host will choose another path.
func (c *controller) lose(g *grant) (followed bool) {
	p := &c.path
	p.mu.Lock()
	first, followed := p.current == g, p.followed
	if first {
		p.current, p.optimized, p.changes, p.yielding = nil, false, p.changes+1, followed
		p.closing.Go(func() {
			g.users.Wait()
			if err := g.Close(); err != nil {
				c.log.Debug("a former path of an NVMe host is not closed in order", "err", err)
			}
		})
	}
	p.mu.Unlock()
	if first {
		c.events.post(pathEvent)
	}
	return followed
}

// read returns the state for the host's log.
func (p *path) read() (optimized bool, changes uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.followed, p.yielding = true, false
	return p.optimized, p.changes
}

// used reports whether the path has ever claimed the namespace.
func (p *path) used() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.changes > 0
}

// close closes all grants. No change may be in flight.
func (p *path) close() error {
	p.closing.Wait()
	if p.current == nil {
		return nil
	}
	return p.current.Close()
}
