package farm

import (
	"context"
	"maps"
	"slices"
	"sync"
)

// Prune removes saves, and all blobs that no other save needs. It changes nothing if it
// cannot tell what the others need. The log changes first, so a crash leaves only blobs
// for the next Prune. If there is no room for that, a crash may leave the saves damaged.
func (a *Archive) Prune(ctx context.Context, saves ...Save) error {
	if err := a.Lock(ctx, 0); err != nil {
		return err
	}
	rest := a.log
	rest.saves = slices.DeleteFunc(a.Saves(), func(s Save) bool {
		return slices.ContainsFunc(saves, func(old Save) bool { return old.Index == s.Index && old.Tag == s.Tag && old.trunk == s.trunk })
	})
	needed, err := a.reachable(ctx, rest.saves)
	if err != nil {
		return err
	}
	return a.commit(ctx, rest, func(g string) bool { return needed[digest(g)] })
}

// reachable returns the blobs of the saves.
func (a *Archive) reachable(ctx context.Context, saves []Save) (map[digest]bool, error) {
	blobs := make(map[digest]bool)
	lists := make(map[digest]entry)
	for _, s := range saves {
		t, err := a.trunkOf(ctx, s)
		if err != nil {
			return nil, err
		}
		blobs[s.trunk] = true
		for _, e := range t {
			lists[e.list] = e
		}
	}
	var mu sync.Mutex
	return blobs, each(ctx, slices.Collect(maps.Values(lists)), func(e entry) error {
		list, err := a.slicesOf(ctx, e)
		mu.Lock()
		defer mu.Unlock()
		for _, g := range append(list, e.list) {
			blobs[g] = true
		}
		return err
	})
}
