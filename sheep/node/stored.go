package node

import (
	"context"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/report"
)

// countShare keeps the counts of a store below 1/countShare of the time.
const countShare = 100

// storedCounter returns the source of report.Stored. A count looks at every file, so its
// result serves for countShare times as long as it took.
func storedCounter(usage func() report.Disks) report.Source[report.Stored] {
	turn := make(chan struct{}, 1)
	var last report.Stored // guarded by turn
	var expires time.Time  // guarded by turn
	return func(ctx context.Context, _ sheep.VDIID) (report.Stored, error) {
		select {
		case turn <- struct{}{}:
		case <-ctx.Done():
			return report.Stored{}, context.Cause(ctx)
		}
		defer func() { <-turn }()
		if began := time.Now(); !began.Before(expires) {
			last = report.Stored{}
			for _, d := range usage() {
				last.Bytes += d.Used
			}
			expires = began.Add(countShare * time.Since(began))
		}
		return last, nil
	}
}
