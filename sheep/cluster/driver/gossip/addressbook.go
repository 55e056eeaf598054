package gossip

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
)

// maxAddresses bounds the nodes of which an address is kept.
const maxAddresses = 8192

// An addressBook maps node IDs to addresses. Nodes may move, but a false claim must not
// divert a node's traffic. So the book accepts a new address only if the node answers
// there and not at the old one.
type addressBook struct {
	d    *Driver
	news chan struct{} // has one element when there is something in said

	mu     sync.Mutex
	known  map[string]string // guarded by mu; by ID, as the store directory has it
	claims map[string]string // guarded by mu; by ID: unverified claims
}

// newAddressBook returns what this node remembers of its peers.
func newAddressBook(d *Driver) (*addressBook, error) {
	known, err := d.data.Peers()
	if err != nil {
		return nil, fmt.Errorf("read the addresses of the other nodes: %w", err)
	}
	return &addressBook{d: d, news: make(chan struct{}, 1), known: known, claims: map[string]string{}}, nil
}

// addressOf returns where a node is, or an empty string.
func (b *addressBook) addressOf(id string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.known[id]
}

// has reports whether addr is the last known address of any node.
func (b *addressBook) has(addr string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Contains(slices.Collect(maps.Values(b.known)), addr)
}

// hear queues the claim that a node is at addr. run verifies it.
func (b *addressBook) hear(id, addr string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if id == b.d.data.ID || b.known[id] == addr || len(b.claims) >= maxAddresses {
		return
	}
	b.claims[id] = addr
	select {
	case b.news <- struct{}{}:
	default:
	}
}

// run verifies the queued claims until ctx ends.
func (b *addressBook) run(ctx context.Context) {
	for {
		select {
		case <-b.news:
		case <-ctx.Done():
			return
		}
		b.mu.Lock()
		claims := b.claims
		b.claims = map[string]string{}
		b.mu.Unlock()
		inParallel(claims, func(id, addr string) {
			ctx, cancel := context.WithTimeout(ctx, statusTimeout)
			defer cancel()
			if err := b.verify(ctx, id, addr); err != nil {
				b.d.log.Debug("a claimed address of a node is wrong", "node", addr, "id", id, "err", err)
			}
		})
	}
}

// verify records that a node is at addr, or returns why that claim is false.
func (b *addressBook) verify(ctx context.Context, id, addr string) error {
	old := b.addressOf(id)
	if id == b.d.data.ID || old == addr {
		return nil
	}
	still := make(chan bool, 1)
	go func() { // the timeout is well within the asking node's lease
		ctx, cancel := context.WithTimeout(ctx, b.d.cfg.Lease/8)
		defer cancel()
		still <- old != "" && b.isAt(ctx, id, old) == nil
	}()
	if err := b.isAt(ctx, id, addr); err != nil {
		return err
	}
	if <-still {
		return fmt.Errorf("node %s still answers at %s", id, old)
	}
	b.note(id, addr)
	return nil
}

// isAt returns nil if the node answers at the address.
func (b *addressBook) isAt(ctx context.Context, id, addr string) error {
	s, err := b.d.askStatus(ctx, addr)
	if err == nil && s.ID != id {
		err = fmt.Errorf("%s is node %s", addr, s.ID)
	}
	return err
}

func (b *addressBook) note(id, addr string) {
	b.mu.Lock()
	if len(b.known) >= maxAddresses && b.known[id] == "" {
		b.mu.Unlock()
		return
	}
	b.known[id] = addr
	all := maps.Clone(b.known)
	b.mu.Unlock()
	if err := b.d.data.SetPeers(all); err != nil {
		b.d.log.Error("note the addresses of the other nodes", "err", err)
	}
	b.d.wake.Fire()
}

// parallel bounds what inParallel does at a time.
const parallel = 16

// inParallel calls f concurrently for each element of m, and waits for all calls.
func inParallel(m map[string]string, f func(key, value string)) {
	var wg sync.WaitGroup
	semaphore := make(chan struct{}, parallel)
	for k, v := range m {
		semaphore <- struct{}{}
		wg.Go(func() {
			defer func() { <-semaphore }()
			f(k, v)
		})
	}
	wg.Wait()
}
