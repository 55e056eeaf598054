package vdi

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"time"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/units"
)

func deadline() cli.Command {
	var ref admin.Ref
	return cli.Command{
		Name: "deadline", About: "show or set how long clients of a volume wait for a request", Letters: "saphT",
		Args: "<vdiname> [<seconds> | forever | cluster]", Needs: 1, Max: 2, Options: []cli.Option{snapshotOption(&ref)},
		Run: func(ctx context.Context, s *cli.Session) error {
			if ref.Name = s.Name(); len(s.Args) > 1 {
				if err := setDeadline(ctx, s, ref, s.Args[1]); err != nil {
					return err
				}
			}
			d, err := s.Volumes().Deadline(ctx, ref)
			if err != nil {
				return err
			}
			whose := ""
			if s.Result(d); !d.Own {
				whose = "that of the cluster, "
			}
			s.Print("Deadline of VDI %s: %s%s\n", ref.Name, whose, cli.DeadlineText(d.Deadline))
			return nil
		},
	}
}

func setDeadline(ctx context.Context, s *cli.Session, ref admin.Ref, arg string) error {
	if arg == "cluster" {
		return s.Volumes().SetDeadline(ctx, ref, admin.Deadline{})
	}
	d, err := cli.ParseDeadline(arg)
	if err != nil {
		return err
	}
	return s.Volumes().SetDeadline(ctx, ref, admin.Deadline{Deadline: admin.Duration(d), Own: true})
}

func limit() cli.Command {
	var r admin.LimitRequest
	return cli.Command{
		Name: "limit", About: "show or set the IOPS and the bandwidth that a volume may use", Letters: "aprhT", Args: "[vdiname]", Max: 1,
		Options: []cli.Option{
			cli.Parsed("", "iops", "most requests a second; 0 does not limit", &r.IOPS, parseIOPS),
			cli.Parsed("", "bandwidth", "most bytes a second, e.g. 50M; 0 does not limit", &r.Bandwidth, parseBandwidth),
			cli.Parsed("", "burst", "an idle volume saves up the I/O of this long\n(default: 1s)", &r.Burst, func(s string) (*time.Duration, error) {
				d, err := cli.ParseDuration(s)
				return &d, err
			}),
			cli.Toggle("", "clear", "remove the limit", &r.Clear),
		},
		Run: func(ctx context.Context, s *cli.Session) (err error) {
			limits, changes := make([]admin.Limit, 1), r != admin.LimitRequest{}
			switch r.Name = s.Arg(0); {
			case changes && r.Name == "":
				return cli.Fail(cli.ExitUsage, "Please specify the VDI whose limit is to change")
			case changes:
				limits[0], err = s.Volumes().SetLimit(ctx, r)
			case r.Name != "":
				limits[0], err = s.Volumes().Limit(ctx, r.Name)
			default:
				limits, err = s.Volumes().Limits(ctx)
			}
			if err == nil {
				printLimits(s, limits)
			}
			return cli.Status(err, cli.ExitUsage, admin.Invalid)
		},
	}
}

func parseIOPS(s string) (*uint64, error) {
	n, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		return nil, cli.Fail(cli.ExitUsage, "Invalid IOPS '%s': use a whole number, such as 500", s)
	}
	return &n, nil
}

func parseBandwidth(s string) (*uint64, error) {
	n, err := units.Parse(s)
	if err != nil || n == 0 && s != "0" {
		return nil, cli.Fail(cli.ExitUsage, "Invalid bandwidth '%s': use bytes a second, such as 512K or 50M", s)
	}
	return &n, nil
}

func printLimits(s *cli.Session, limits []admin.Limit) {
	const layout = "%-20s %8s %11s %7s\n"
	s.Result(limits)
	s.Header(fmt.Sprintf(layout, "Name", "IOPS", "Bandwidth", "Burst"))
	for _, l := range limits {
		if s.Raw {
			s.Print("%s %d %d %g\n", cli.Escape(l.Name), l.IOPS, l.Bandwidth, time.Duration(l.Burst).Seconds())
		} else {
			s.Print(layout, l.Name, orDash(l.IOPS, units.Raw), orDash(l.Bandwidth, units.Rate), orDash(l.Burst, admin.Duration.String))
		}
	}
}

// orDash formats v, and shows its zero value as a dash.
func orDash[T comparable](v T, format func(T) string) string {
	if v == *new(T) {
		return "-"
	}
	return format(v)
}

func setattr() cli.Command {
	var remove, exclusive bool
	return cli.Command{
		Name: "setattr", About: "set or delete an attribute of a volume", Letters: "dxaphT", Args: "<vdiname> <key> [value]", Needs: 1, Max: 3, MayBeEmpty: 3,
		Options: []cli.Option{cli.Toggle("d", "delete", "delete the key", &remove), cli.Toggle("x", "exclusive", "fail if the key exists", &exclusive)},
		Run: func(ctx context.Context, s *cli.Session) (err error) {
			if len(s.Args) < 2 {
				return cli.BadUsage("Please specify the attribute key")
			}
			key, value, set := s.Args[1], []byte(s.Arg(2)), s.Volumes().SetAttribute
			if remove {
				existed, err := s.Volumes().DeleteAttribute(ctx, s.Name(), key)
				if err == nil && !existed {
					return cli.Fail(cli.ExitMissing, "Attribute '%s' not found", key)
				}
				return cli.Status(err, cli.ExitMissing, admin.NotFound)
			}
			if len(s.Args) < 3 {
				if value, err = io.ReadAll(io.LimitReader(s.Env.Stdin, admin.MaxAttribute)); err != nil {
					return cli.Fail(cli.ExitSystem, "Failed to read the attribute's value: %v", err)
				}
			}
			if exclusive {
				set = s.Volumes().AddAttribute
			}
			return cli.Status(cli.Status(set(ctx, s.Name(), key, value), cli.ExitExists, admin.Exists), cli.ExitMissing, admin.NotFound)
		},
	}
}

func getattr() cli.Command {
	return cli.Command{
		Name: "getattr", About: "print an attribute of a volume", Letters: "aphT", Args: "<vdiname> <key>", Needs: 1, Max: 2,
		Run: func(ctx context.Context, s *cli.Session) error {
			if len(s.Args) < 2 {
				return cli.BadUsage("Please specify the attribute key")
			}
			value, err := s.Volumes().Attribute(ctx, s.Name(), s.Args[1])
			if err != nil {
				return cli.Status(err, cli.ExitMissing, admin.NotFound, admin.Unformatted)
			}
			return s.Data(func(w io.Writer) error {
				_, err := w.Write(value)
				return err
			})
		},
	}
}
