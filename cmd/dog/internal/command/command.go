// Package command assembles dog, the administration client, from its groups of commands.
//
// A command only parses its arguments, calls package admin, and prints. Package cli has what all
// commands share, and each group has a package of its own.
//
// Scripts and drivers of other projects parse the output of dog. So its columns, texts and exit
// statuses are those of C Sheepdog. It differs only where C's dog harms its users, for example by
// exit status 0 after a failure. README.md beside the program lists the differences.
package command

import (
	"context"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/cmd/dog/internal/cluster"
	"sheepdog/cmd/dog/internal/local"
	"sheepdog/cmd/dog/internal/nbd"
	"sheepdog/cmd/dog/internal/node"
	"sheepdog/cmd/dog/internal/nvme"
	"sheepdog/cmd/dog/internal/protect"
	"sheepdog/cmd/dog/internal/tenant"
	"sheepdog/cmd/dog/internal/vdi"
)

// An Env connects a run to the outside.
type Env = cli.Env

// Run runs dog and returns its exit status. The end of ctx is an interrupt by the user.
func Run(ctx context.Context, env Env) int { return cli.Run(ctx, env, Groups()) }

// Groups returns all commands, with fresh options.
func Groups() []cli.Group {
	return []cli.Group{
		vdi.Group(), vdi.VMGroup(), node.Group(), cluster.Group(), cluster.KeyGroup(),
		protect.ScheduleGroup(), protect.SiteGroup(), protect.MirrorGroup(),
		nbd.Group(), nvme.Group(), node.TraceGroup(), local.UpgradeGroup(), vdi.BenchmarkGroup(),
		tenant.TokenGroup(), tenant.Group(),
		cluster.Top(), cluster.SupportBundle(),
	}
}
