package command

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/report"
)

const defaultBurst = time.Second

// limitSettings are the options of vdi limit. A nil field keeps its part of the limit.
type limitSettings struct {
	iops, bandwidth *uint64
	burst           *time.Duration
	clear           bool
}

func limitOptions() []option {
	return []option{
		valued("", "iops", "most requests a second; 0 does not limit", func(o *options, s string) error {
			n, err := strconv.ParseUint(s, 10, 64)
			if err != nil {
				return fail(ExitUsage, "Invalid IOPS '%s': say a whole number, such as 500", s)
			}
			o.limit.iops = &n
			return nil
		}),
		valued("", "bandwidth", "most bytes a second, e.g. 50M; 0 does not limit", func(o *options, s string) error {
			n, err := units.Parse(s)
			if err != nil || n == 0 && s != "0" {
				return fail(ExitUsage, "Invalid bandwidth '%s': say bytes a second, such as 512K or 50M", s)
			}
			o.limit.bandwidth = &n
			return nil
		}),
		valued("", "burst", "an idle image saves up the I/O of this long\n(default: 1s)", func(o *options, s string) error {
			d, err := parseDuration(s)
			o.limit.burst = &d
			return err
		}),
		toggle("", "clear", "remove the limit", func(o *options) *bool { return &o.limit.clear }),
	}
}

// apply returns the limit that the options make of old.
func (o limitSettings) apply(old sheep.Limit) (l sheep.Limit) {
	if o.clear {
		old = sheep.Limit{}
	}
	l.IOPS, l.Bandwidth = *cmp.Or(o.iops, &old.IOPS), *cmp.Or(o.bandwidth, &old.Bandwidth)
	switch {
	case o.burst != nil:
		l.Burst = *o.burst
	case l != sheep.Limit{}:
		l.Burst = cmp.Or(old.Burst, defaultBurst)
	}
	return l
}

// vdiLimit lists all limits, or shows or changes the limit of one disk.
func vdiLimit(ctx context.Context, s *session) error {
	changes := s.opts.limit != limitSettings{}
	if changes && len(s.args) == 0 {
		return fail(ExitUsage, "Please specify the VDI whose limit is to change")
	}
	limits, err := remote.Report[report.Limits](ctx, s.Cluster, "")
	if err != nil {
		return requestFailed(err)
	}
	if len(s.args) == 0 {
		return s.printLimits(limits)
	}
	limit, limited := limits[s.name()]
	if !limited {
		if _, err := s.Lookup(ctx, s.name(), remote.Version{}); err != nil {
			return openFailed(s.name(), remote.Version{}, err)
		}
	}
	if changes {
		limit = s.opts.limit.apply(limit)
		if err := limit.Check(); err != nil {
			return fail(ExitUsage, "Cannot limit VDI %s: %v", s.name(), err)
		}
		if err := s.SetLimit(ctx, s.name(), limit); err != nil {
			return requestFailed(err)
		}
	}
	return s.printLimits(report.Limits{s.name(): limit})
}

// A limitRow is one line of vdi limit. Its JSON form is fixed.
type limitRow struct {
	Name      string  `json:"name"`
	IOPS      uint64  `json:"iops"`
	Bandwidth uint64  `json:"bandwidth"` // bytes a second
	Burst     float64 `json:"burst"`     // seconds
}

func (s *session) printLimits(limits report.Limits) error {
	rows := []limitRow{}
	for _, name := range slices.Sorted(maps.Keys(limits)) {
		l := limits[name]
		rows = append(rows, limitRow{name, l.IOPS, l.Bandwidth, l.Burst.Seconds()})
	}
	switch {
	case s.opts.json:
		return s.writeJSON(rows)
	case s.opts.raw:
		for _, r := range rows {
			s.print("%s %d %d %g\n", escape(r.Name), r.IOPS, r.Bandwidth, r.Burst)
		}
	default:
		const layout = "%-20s %8s %11s %7s\n"
		s.print(layout, "Name", "IOPS", "Bandwidth", "Burst")
		for _, r := range rows {
			s.print(layout, r.Name, orDash(r.IOPS, units.Raw), orDash(r.Bandwidth, units.Rate), orDash(limits[r.Name].Burst, time.Duration.String))
		}
	}
	return nil
}

// orDash formats v, and shows its zero value as a dash.
func orDash[T comparable](v T, format func(T) string) string {
	if v == *new(T) {
		return "-"
	}
	return format(v)
}
