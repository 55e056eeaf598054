package command_test

import (
	"net/netip"
	"strings"
	"testing"

	"sheepdog/sheep/node"
)

func TestDogAcceptsTheIPv6AddressesThatItPrints(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 2, 1, 0, func(cfg *node.Config) {
			if cfg.Zone == 1 {
				cfg.Addr = netip.MustParseAddrPort("[fd00::12]:7000")
			}
		})
		const printed = "fd00::12:7000"
		if r := run(t, c, "", "node", "list"); !strings.Contains(r.stdout, printed) {
			t.Fatalf("got %+v, want %s", r, printed)
		}
		mustRun(t, c, "", "node", "slow", printed)
		mustRun(t, c, "", "node", "slow", "[fd00::12]:7000")
		mustRun(t, c, "", "node", "kill", printed)
	})
}
