package cluster

import (
	"context"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/rpc/auth"
)

// KeyGroup returns the commands of dog key.
func KeyGroup() cli.Group {
	force := new(bool)
	return cli.Group{Name: "key", About: "the cluster key", Commands: []cli.Command{
		{Name: "new", About: "create the key file of a new cluster", Letters: "hT", Run: newKey},
		{
			Name: "rotate", About: "replace the key of a running cluster", Letters: "aphfT", Run: changeKey(admin.Keys.Rotate, force),
			Options: []cli.Option{cli.Toggle("f", "force", "continue although nodes are absent", force)},
		},
	}}
}

func secure() cli.Command {
	force := new(bool)
	return cli.Command{
		Name: "secure", About: "give an open cluster a key, and shut out all who lack it", Letters: "aphfT",
		Options: []cli.Option{forceOption(force)}, Run: changeKey(admin.Keys.Secure, force),
	}
}

func newKey(_ context.Context, s *cli.Session) error {
	key, err := s.Keys().Create()
	if err != nil {
		return cli.Status(err, cli.ExitUsage, admin.Invalid)
	}
	s.Result(key)
	s.Print("Created a cluster key. %s\n", auth.CopyAdvice(key.File))
	return nil
}

func changeKey(change func(admin.Keys, context.Context, bool) (admin.Key, error), force *bool) func(context.Context, *cli.Session) error {
	return func(ctx context.Context, s *cli.Session) error {
		key, err := change(s.Keys(), ctx, *force)
		if err != nil {
			return cli.Status(err, cli.ExitUsage, admin.Invalid)
		}
		s.Result(key)
		s.Print("The cluster is closed, and its nodes accept only the key with the fingerprint %s.\n", key.Fingerprint)
		s.Print("Copy %s to absent and future nodes, and to other machines that run dog or sheepfs.\n", key.File)
		return nil
	}
}
