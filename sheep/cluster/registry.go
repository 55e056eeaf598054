package cluster

import (
	"context"
	"errors"
	"sync"

	"sheepdog/sheep/base/registry"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/cluster/internal/state"
)

// A Registry is the part of a Cluster that keeps the records of package registry.
type Registry struct {
	*core

	eventsMu sync.Mutex
	events   map[string]*wait.Event // guarded by eventsMu; by kind
}

var _ registry.Store = (*Registry)(nil)

// Get implements registry.Store.
func (r *Registry) Get(ctx context.Context, kind, key string) (registry.Record, error) {
	if err := r.sync(ctx); err != nil {
		return registry.Record{}, err
	}
	return r.Local(kind, key), nil
}

// List implements registry.Store.
func (r *Registry) List(ctx context.Context, kind string) ([]registry.Record, error) {
	if err := r.sync(ctx); err != nil {
		return nil, err
	}
	return r.LocalList(kind), nil
}

// Where is registry.Rows.Where. It is linearizable.
func (r *Registry) Where(ctx context.Context, match func(registry.Record) bool) ([]registry.Record, error) {
	if err := r.sync(ctx); err != nil {
		return nil, err
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.state.Registry().Where(match), nil
}

// sync fails until the cluster has started, because a store may still offer a newer table.
func (r *Registry) sync(ctx context.Context) error {
	if err := r.view.Load().Serving(); err != nil {
		return err
	}
	return r.driver.Sync(ctx)
}

// Swap implements registry.Store.
func (r *Registry) Swap(ctx context.Context, record registry.Record) (swapped bool, _ error) {
	if err := record.Check(); err != nil {
		return false, err
	}
	_, err := r.propose(ctx, state.SwapMsg{Record: record})
	if errors.Is(err, state.ErrOtherVersion) {
		return false, nil
	}
	return err == nil, err
}

// Local is Get from this node's copy, which may lag behind the log. The copy may lack any record
// while View.Serving returns an error.
func (r *Registry) Local(kind, key string) registry.Record {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.state.Registry().Get(kind, key)
}

// LocalList is List from this node's copy; see Local.
func (r *Registry) LocalList(kind string) []registry.Record {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.state.Registry().List(kind)
}

// Changed returns a channel that is closed when a record of the kind may have changed in this node's
// copy. A caller that calls Changed before Local misses no change.
func (r *Registry) Changed(kind string) <-chan struct{} {
	r.eventsMu.Lock()
	defer r.eventsMu.Unlock()
	if r.events[kind] == nil {
		r.events[kind] = new(wait.Event)
	}
	return r.events[kind].Next()
}

// announce wakes those that wait for a kind, or for any kind if that is state.AllKinds.
func (r *Registry) announce(changed string) {
	r.eventsMu.Lock()
	defer r.eventsMu.Unlock()
	for kind, event := range r.events {
		if changed == kind || changed == state.AllKinds {
			event.Fire()
		}
	}
}
