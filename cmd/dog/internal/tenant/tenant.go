package tenant

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/tenancy"
)

// Group returns the commands of dog tenant.
func Group() cli.Group {
	return cli.Group{Name: "tenant", About: "name spaces of volumes, with quotas", Commands: []cli.Command{
		setTenant("create", "make a tenant, which gets the volumes TENANT/...", false),
		setTenant("quota", "change the quota of a tenant", true),
		{Name: "list", About: "list the tenants, and what they use", Letters: "aprhT", Privileged: true, Run: listTenants},
		{Name: "delete", About: "delete a tenant that has nothing", Letters: "aphT", Args: "<tenant>", Needs: 1, Max: 1, Privileged: true, Run: deleteTenant},
	}}
}

func tenants(s *cli.Session) tenancy.Tenants { return tenancy.Tenants{Client: s.Client} }

func setTenant(name, about string, mustExist bool) cli.Command {
	var r tenancy.TenantRequest
	return cli.Command{
		Name: name, About: about, Letters: "aprhT", Args: "<tenant>", Needs: 1, Max: 1, Privileged: true,
		Options: []cli.Option{
			bound("space", "the sum of the sizes of its volumes and snapshots;\n0 does not limit", &r.Space, parseSpace),
			bound("volumes", "how many volumes it may have; 0 does not limit", &r.Volumes, parseCount),
			bound("snapshots", "how many snapshots it may have; 0 does not limit", &r.Snapshots, parseCount),
		},
		Run: func(ctx context.Context, s *cli.Session) (err error) {
			var t tenancy.Tenant
			if r.Name = s.Name(); mustExist {
				_, err = tenants(s).Get(ctx, r.Name)
			}
			if err == nil {
				t, err = tenants(s).Set(ctx, r)
			}
			if err != nil {
				return cli.Status(err, cli.ExitUsage, admin.Invalid)
			}
			s.Result(t)
			printTenants(s, t)
			warnOfBypasses(ctx, s)
			return nil
		},
	}
}

// bound returns an option for one part of a quota.
func bound(name, text string, to **uint64, parse func(string) (uint64, error)) cli.Option {
	return cli.Parsed("", name, text, to, func(arg string) (*uint64, error) {
		n, err := parse(arg)
		return &n, err
	})
}

// parseSpace refuses a fraction of a byte. It would become 0, which does not limit.
func parseSpace(arg string) (uint64, error) {
	n, err := cli.ParseSize(arg)
	if err == nil && n == 0 && strings.ContainsAny(arg, "123456789") {
		return 0, cli.Fail(cli.ExitUsage, "The space '%s' is less than a byte: add a unit, or write 0 for no limit", arg)
	}
	return n, err
}

func parseCount(arg string) (uint64, error) {
	n, err := strconv.ParseUint(arg, 10, 32)
	if err != nil {
		return 0, cli.Fail(cli.ExitUsage, "Invalid count '%s': use a whole number", arg)
	}
	return n, nil
}

func listTenants(ctx context.Context, s *cli.Session) error {
	list, err := tenants(s).List(ctx)
	if err != nil {
		return err
	}
	s.Result(list)
	if printTenants(s, list...); len(list) > 0 {
		warnOfBypasses(ctx, s)
	}
	return nil
}

func warnOfBypasses(ctx context.Context, s *cli.Session) {
	for _, warning := range tenants(s).Bypasses(ctx) {
		s.Warn("%s", warning)
	}
}

func printTenants(s *cli.Session, list ...tenancy.Tenant) {
	count := func(n uint64) string { return fmt.Sprint(n) }
	share := func(used, quota uint64, text func(uint64) string) string {
		if quota == 0 {
			return text(used)
		}
		return text(used) + " of " + text(quota)
	}
	s.Header("Name                              Space       Volumes     Snapshots\n")
	for _, t := range list {
		u, q := t.Used, t.Quota
		if s.Raw {
			s.Print("%s %d %d %d %d %d %d\n", t.Name, u.Space, q.Space, u.Volumes, q.Volumes, u.Snapshots, q.Snapshots)
			continue
		}
		s.Print("%-20s %18s %13s %13s\n", t.Name, share(u.Space, q.Space, s.Size), share(u.Volumes, q.Volumes, count), share(u.Snapshots, q.Snapshots, count))
	}
}

func deleteTenant(ctx context.Context, s *cli.Session) error {
	existed, err := tenants(s).Delete(ctx, s.Name())
	return removed(s, "tenant", existed, err)
}
