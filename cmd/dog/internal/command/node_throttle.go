package command

import (
	"context"
	"strconv"

	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// nodeGetThrottle shows the recovery throttle of the entry node.
func nodeGetThrottle(ctx context.Context, s *session) error {
	t, err := s.Throttle(ctx)
	if err != nil {
		return requestFailed(err)
	}
	s.print("max (%d), interval (%d)", t.Max, t.Interval)
	if h, err := remote.Report[report.Healing](ctx, s.Cluster, ""); err == nil && h.Limit > 0 {
		s.print(", rate (%d)", h.Limit)
	}
	s.print("\n")
	return nil
}

// nodeSetThrottle sets the recovery throttle of the entry node. Without a third
// argument it lifts the rate limit. It ignores an error of that request, because C's
// daemons have no rate limit.
func nodeSetThrottle(ctx context.Context, s *session) error {
	most, err := strconv.ParseUint(s.args[0], 10, 32)
	if err != nil {
		return fail(ExitUsage, "Invalid max (%s)", s.args[0])
	}
	if len(s.args) < 2 {
		return fail(ExitUsage, "Invalid interval max (%d), interval ((null))", most)
	}
	interval, err := strconv.ParseUint(s.args[1], 10, 63)
	if err != nil {
		return fail(ExitUsage, "Invalid interval (%s)", s.args[1])
	}
	if (most == 0) != (interval == 0) {
		return fail(ExitUsage, "Invalid interval max (%d), interval (%d)", most, interval)
	}
	var rate uint64
	if len(s.args) > 2 {
		if rate, err = units.Parse(s.args[2]); err != nil {
			return fail(ExitUsage, "Invalid rate (%s)", s.args[2])
		}
	}
	if err := s.SetThrottle(ctx, proto.Throttle{Max: uint32(most), Interval: interval}); err != nil {
		return requestFailed(err)
	}
	if err := s.SetHealRate(ctx, rate); err != nil && len(s.args) > 2 {
		return requestFailed(err)
	}
	return nil
}
