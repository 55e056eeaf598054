package command

import (
	"cmp"
	"context"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

const (
	benchmarkRequests = 1000 // without -t
	maxBenchmarkWidth = 1024 // bounds -n
)

// benchmarkSettings holds the options of benchmark io. Zero values mean the defaults.
type benchmarkSettings struct {
	queue          string
	total, threads int64
}

func benchmarkOptions() []option {
	return []option{
		toggle("f", "force", "do not prompt for confirmation", func(o *options) *bool { return &o.force }),
		valued("w", "workqueue", "requests in flight: ordered (one, the default),\ndynamic (16) or fixed (see -n)", func(o *options, s string) error {
			if !slices.Contains([]string{"ordered", "dynamic", "fixed"}, s) {
				return fail(ExitSystem, "unknown workqueue type: %s", s).and("assumed workqueue types: ordered, dynamic")
			}
			o.benchmark.queue = s
			return nil
		}),
		valued("t", "total", "send this many requests (default: 1000)", func(o *options, s string) (err error) {
			o.benchmark.total, err = parsePositive(s, "The number of requests must be a positive integer")
			return err
		}),
		valued("n", "nr-threads", "requests in flight with -w fixed, up to 1024", func(o *options, s string) (err error) {
			o.benchmark.threads, err = parsePositive(s, "The number of threads must be a positive integer")
			return err
		}),
	}
}

// width returns how many requests are in flight at once.
func (b benchmarkSettings) width() int {
	switch b.queue {
	case "dynamic":
		return transferWidth
	case "fixed":
		return int(min(max(b.threads, 1), maxBenchmarkWidth))
	}
	return 1
}

// benchmarkIO overwrites a VDI with zeroes. The VDI must own all its objects, so that the
// time includes no allocation.
func benchmarkIO(ctx context.Context, s *session) error {
	if !s.opts.force {
		if err := s.confirm("Caution! benchmark io command will erase all data of target VDI.\n Are you sure you want to continue? [yes/no]"); err != nil {
			return err
		}
	}
	h, err := s.open(ctx, s.name(), remote.Version{})
	if err != nil {
		return fail(ExitSystem, "%v", err).and("failed to lookup VDI %s: Unknown error", s.name())
	}
	release, err := s.lock(ctx, s.name(), remote.Version{}, false)
	if err != nil {
		return err
	}
	defer release()
	objects, err := s.Allocated(ctx, h)
	if err != nil {
		return requestFailed(err)
	}
	allocated := uint64(len(objects)) << h.BlockShift
	if allocated < max(h.Size, 1) || slices.ContainsFunc(objects, func(o proto.BTreeEntry) bool { return o.VDI != h.VDI }) {
		return fail(ExitSystem, "VDI %s has unallocated data", s.name())
	}
	return s.overwrite(ctx, h, allocated)
}

// overwrite sends durable writes to the first end bytes of a VDI, round and round.
func (s *session) overwrite(ctx context.Context, h *proto.InodeHeader, end uint64) error {
	total, each := uint64(cmp.Or(s.opts.benchmark.total, benchmarkRequests)), min(writePiece, uint64(1)<<h.BlockShift)
	zeroes, started := make([]byte, each), s.app.env.Now()
	for err := range remote.Ordered(countUp(total), s.opts.benchmark.width(), func(i uint32) error {
		p := pieceAt(uint64(i)*each%end, end, h.BlockShift, each)
		return s.Write(ctx, sheep.DataObject(h.VDI, p.index), zeroes, p.off, 0)
	}) {
		if err != nil {
			return failed(err, "Failed to write VDI: %s", remote.Text(err))
		}
	}
	if took := s.app.env.Now().Sub(started).Seconds(); s.opts.verbose && took > 0 {
		s.print("%d writes of %s in %.3f seconds: %s/s\n", total, s.size(each), took, s.size(uint64(float64(total*each)/took)))
	}
	return nil
}
