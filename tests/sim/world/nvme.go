package world

import (
	"context"

	"sheepdog/tests/sim/door"
)

// firstNVMeSeed is the first seed whose guests are NVMe hosts. Lower seeds have no NVMe at all.
const firstNVMeSeed = 1_000_000

// An nvmePath is a path and the machine that it leads to.
type nvmePath struct {
	*door.Path
	gateway *machine
}

func (g *guest) openPath(ctx context.Context, to *machine, name string) (*nvmePath, error) {
	dev, err := door.OpenNVMe(ctx, g.host, to.addr.Addr(), g.name, name)
	return &nvmePath{dev, to}, err
}

// nextPath returns the path on which the guest goes on. A writer keeps a second one, which may be
// older than all its changes, or may have carried some.
func (g *guest) nextPath(ctx context.Context) (*nvmePath, error) {
	if p := g.standby; p != nil && !g.oneIn(4) {
		g.standby, g.gateway = nil, p.gateway
		return p, nil
	}
	name := g.disk.name
	if g.tag != "" {
		name += "@" + g.tag
	}
	if g.client != nil && g.standby == nil {
		if p, err := g.openPath(ctx, pick(g.dice, g.w.machines...), name); err == nil {
			g.standby = p
		}
	}
	return g.openPath(ctx, g.gateway, name)
}

// swapPaths goes on with the standby path, and keeps the present one.
func (g *guest) swapPaths() {
	g.dev, g.standby, g.gateway = g.standby, g.dev.(*nvmePath), g.standby.gateway
	g.say(span{}, "changes to its path to %s", g.gateway)
}

// dropStandby ends the second path, if the guest has one.
func (g *guest) dropStandby(end func(*nvmePath)) {
	if g.standby != nil {
		end(g.standby)
		g.standby = nil
	}
}
