package node_test

import (
	"bytes"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"

	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
)

func TestObjectsUseTheMainAddressIfTheSecondIsDead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		logger := slog.New(slog.NewTextHandler(&log, nil))
		c := nodetest.New(t, 2, func(cfg *node.Config) {
			cfg.IOAddr, cfg.Log = netip.AddrPortFrom(netip.MustParseAddr("192.0.2.1"), cfg.Addr.Port()), logger
		})
		c.Format(2)
		if _, err := c.Machines[0].Admin().NewVDI(t.Context(), "disk", proto.VDIBody{Size: 1 << 20}); err != nil {
			t.Fatal(err)
		}
		for _, m := range c.Machines {
			m.Stop()
		}
		if !strings.Contains(log.String(), "fallback to the main address") {
			t.Errorf("the log names no fallback:\n%s", &log)
		}
	})
}
