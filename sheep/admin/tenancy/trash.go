package tenancy

import (
	"context"
	"sync/atomic"
	"time"

	"sheepdog/sheep/base/wait"
)

// trimPause is how many times its own duration a trimming pauses before the next one. Each reads
// the trash of all nodes.
const trimPause = 4

// trimTrash has the oldest deletions of the tenant purged, until their data fits its quota of space.
// Full drives drop the oldest deletion of anybody. So a tenant that writes and deletes volumes could
// otherwise empty the trash of the others.
//
// It works in the background, because a purge waits for the objects of large volumes. After a failure
// the tenant's next deletion tries again.
func (s *Scope) trimTrash() {
	if s.Tenant == "" {
		return
	}
	known, _ := s.service.trims.LoadOrStore(s.Tenant, new(atomic.Int64))
	wishes := known.(*atomic.Int64)
	if wishes.Add(1) > 1 {
		return // the goroutine of an earlier wish sees this one
	}
	s.service.chores.start(func(ctx context.Context) {
		for open := wishes.Load(); open > 0; open = wishes.Add(-open) {
			began := time.Now()
			if quota, err := quotaOf(ctx, s.service.cfg.Store, s.Tenant); err == nil && quota.Space != 0 {
				_ = s.service.client.Trash().Trim(ctx, s.Space().Has, quota.Space)
			}
			_ = wait.Sleep(ctx, trimPause*time.Since(began))
		}
	})
}
