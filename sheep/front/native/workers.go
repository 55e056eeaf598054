package native

import (
	"sync"
)

const maxIdleWorkers = 256

// workers is a pool of goroutines. Reuse saves growing a new stack for each request. Only
// the memory budgets bound their number.
type workers struct {
	run func(*Request) // set once
	wg  sync.WaitGroup

	mu     sync.Mutex
	idle   []chan *Request // guarded by mu; the last one used is the last
	closed bool            // guarded by mu
}

// do runs r on some worker and returns at once.
func (p *workers) do(r *Request) {
	p.mu.Lock()
	if n := len(p.idle); n > 0 {
		next := p.idle[n-1]
		p.idle = p.idle[:n-1]
		p.mu.Unlock()
		next <- r
		return
	}
	p.mu.Unlock()
	p.wg.Add(1)
	go p.work(r)
}

// work runs r and then further requests, until the pool is closed or has enough idle
// workers.
func (p *workers) work(r *Request) {
	defer p.wg.Done()
	next := make(chan *Request, 1)
	for r != nil {
		p.run(r)
		p.mu.Lock()
		if p.closed || len(p.idle) >= maxIdleWorkers {
			p.mu.Unlock()
			return
		}
		p.idle = append(p.idle, next)
		p.mu.Unlock()
		r = <-next
	}
}

// close ends the workers and waits for them. The caller must not call do again.
func (p *workers) close() {
	p.mu.Lock()
	p.closed = true
	for _, next := range p.idle {
		next <- nil
	}
	p.idle = nil
	p.mu.Unlock()
	p.wg.Wait()
}
