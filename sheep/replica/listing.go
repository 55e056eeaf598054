package replica

import (
	"context"
	"slices"
	"sync"

	"sheepdog/sheep"
)

// A listing has the objects of the store at some time of an epoch, in ascending order.
type listing struct {
	epoch sheep.Epoch
	ids   []sheep.ObjectID
}

// listings keeps the latest listing until a reader has its last page.
type listings struct {
	mu     sync.Mutex // held during a listing, so that no older one replaces a newer one
	latest listing    // guarded by mu
}

// List returns the ids of at most limit objects that this node stores, in order, from the id from
// on. A page from 0 is current. A later one is at least as new as the caller's first page, so a
// caller pays for one listing however many pages it has.
func (r *Replica) List(ctx context.Context, e sheep.Epoch, from sheep.ObjectID, limit int) (page []sheep.ObjectID, err error) {
	err = r.inEpoch(ctx, e, func() error {
		r.listings.mu.Lock()
		defer r.listings.mu.Unlock()
		l := &r.listings.latest
		if from == 0 || l.epoch != e {
			ids, err := r.store.IDs(0)
			if err != nil {
				return err
			}
			*l = listing{e, ids}
		}
		i, _ := slices.BinarySearch(l.ids, from)
		if page = slices.Clone(l.ids[i:min(len(l.ids), i+limit)]); len(page) < limit {
			*l = listing{}
		}
		return nil
	})
	return page, err
}
