package vdi

import (
	"context"
	"slices"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/units"
)

// VMGroup returns the commands of dog vm.
func VMGroup() cli.Group {
	return cli.Group{Name: "vm", About: "virtual machines", Commands: []cli.Command{
		{Name: "list", About: "list volumes and where they are in use", Letters: "aprhT", Max: 1, Run: listUses},
	}}
}

func listUses(ctx context.Context, s *cli.Session) error {
	s.Header("Name            |Vdi size |Allocated| Shared  | Status\n----------------+---------+---------+---------+------------\n")
	uses, err := s.Attachments().Uses(ctx, s.Arg(0))
	if err != nil {
		return err
	}
	s.Result(uses)
	for _, vm := range uses {
		printUse(s, vm)
	}
	return nil
}

func printUse(s *cli.Session, vm admin.Use) {
	status := "not running"
	if vm.Running {
		status = "running on"
		for _, addr := range vm.Nodes {
			status += " " + addr.Addr().String()
		}
	}
	if len(vm.Clients) > 0 && !slices.ContainsFunc(vm.Clients, func(h admin.Holder) bool { return h.State != string(sheep.Away) }) {
		status += " (away)"
	}
	if s.Raw {
		s.Print("%s %d %d %d %s\n", cli.Escape(vm.Name), vm.Size, vm.Allocated, vm.Shared, status)
		return
	}
	shown := any(status)
	if vm.Running && s.Env.StdoutWidth > 0 {
		shown = cli.Bold(status)
	}
	s.Print("%-16s|%9s|%9s|%9s| %s\n", vm.Name, units.Human(vm.Size), units.Human(vm.Allocated), units.Human(vm.Shared), shown)
}
