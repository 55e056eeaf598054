// Package tenant has the commands of dog token and dog tenant.
//
// A token admits a program or a person to the API. A tenant is a name space of volumes with a
// quota. Package tenancy has the rules of both.
package tenant

import (
	"context"
	"time"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/tenancy"
)

// TokenGroup returns the commands of dog token.
func TokenGroup() cli.Group {
	return cli.Group{Name: "token", About: "who may use the API", Commands: []cli.Command{
		createToken(),
		{Name: "list", About: "list the tokens, without their secrets", Letters: "aprhT", Privileged: true, Run: listTokens},
		{Name: "revoke", About: "revoke a token immediately", Letters: "aphT", Args: "<name>", Needs: 1, Max: 1, Privileged: true, Run: revokeToken},
	}}
}

func tokens(s *cli.Session) tenancy.Tokens { return tenancy.Tokens{Store: s.Registry()} }

func createToken() cli.Command {
	var r tenancy.TokenRequest
	return cli.Command{
		Name: "create", About: "make a token, and print it once", Letters: "aphT", Args: "<name>", Needs: 1, Max: 1, Privileged: true,
		Options: []cli.Option{
			cli.Valued("", "role", "admin, operator or viewer; required", func(role string) error { r.Role = tenancy.Role(role); return nil }),
			cli.Valued("", "tenant", "confine it to the volumes of this tenant", func(name string) error { r.Tenant = name; return nil }),
			cli.Toggle("", "ebs", "also make an access key for Amazon's tools", &r.Signs),
		},
		Run: func(ctx context.Context, s *cli.Session) error {
			if r.Role == "" {
				return cli.BadUsage("Please specify --role admin, operator or viewer")
			}
			r.Name, r.Now = s.Name(), s.Env.Now()
			made, err := tokens(s).Create(ctx, r)
			if err != nil {
				return cli.Status(err, cli.ExitUsage, admin.Invalid)
			}
			s.Result(made)
			s.Print("%s\n", made.Secret)
			if r.Signs {
				s.Print("AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", made.AccessKeyID, made.SecretAccessKey)
			}
			s.Hint("Keep the token: nothing shows it again.")
			return nil
		},
	}
}

func listTokens(ctx context.Context, s *cli.Session) error {
	list, err := tokens(s).List(ctx)
	if err != nil {
		return err
	}
	s.Result(list)
	s.Header("Name                 Role      Tenant           Created              Access key\n")
	for _, t := range list {
		key := "-"
		if t.Signs {
			key = t.ID
		}
		if s.Raw {
			s.Print("%s %s %s %d %s\n", t.Name, t.Role, cli.Dash(t.Tenant), t.Created.Unix(), key)
			continue
		}
		s.Print("%-20s %-9s %-16s %s  %s\n", t.Name, t.Role, cli.Dash(t.Tenant), s.Time(t.Created, time.DateTime), key)
	}
	return nil
}

func revokeToken(ctx context.Context, s *cli.Session) error {
	existed, err := tokens(s).Revoke(ctx, s.Name())
	return removed(s, "token", existed, err)
}

// removed ends a command that removes something. It fails for an unknown name, so that nobody
// takes a misspelt token for revoked.
func removed(s *cli.Session, what string, existed bool, err error) error {
	if err == nil && !existed {
		return cli.Fail(cli.ExitMissing, "There is no %s %s: see %s", what, s.Name(), s.CommandLine(what, "list"))
	}
	return cli.Status(err, cli.ExitUsage, admin.Invalid)
}
