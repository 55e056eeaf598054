package command_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"sheepdog/sheep/rpc/proto"
)

func wantHealth(t *testing.T, c *cluster, status int, text string) {
	t.Helper()
	synctest.Wait()
	if got := run(t, c, "", "cluster", "health"); int(got.status) != status || !strings.Contains(got.stdout, text) {
		t.Errorf("got %+v, want status %d and %q", got, status, text)
	}
}

func TestAFullZoneLeavesNoUsableSpace(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 3, 0)
		mustRun(t, c, "", "vdi", "create", "-c", "2", "test", "4M")
		c.Machines[2].Disk.SetFree(0)
		wantHealth(t, c, 1, "usable space: 0.0 MB with 3 copies, 10")
		if got := mustRun(t, c, "", "node", "info", "--json"); !strings.Contains(got, `"usable": 0,`) {
			t.Errorf("node info: %s", got)
		}
	})
}

func TestADiskThatTheZonesCannotHoldStopsNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		if got := run(t, c, "", "vdi", "create", "-c", "4:2", "test", "4M"); got.status != 0 || !strings.Contains(got.stderr, "only 3 zones, and 4:2 needs 6") {
			t.Errorf("create: %+v", got)
		}
		wantHealth(t, c, 1, "has never had enough zones for them")
	})
}

func TestAStrictClusterThatLosesAZoneIsStopped(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 3, proto.ClusterStrict)
		mustRun(t, c, "", "vdi", "create", "test", "4M")
		c.Machines[2].Stop()
		wantHealth(t, c, 2, "writes to them fail, because the cluster is strict")
	})
}

func TestADrainedNodeIsForgotten(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		const addr = "127.0.0.1:7002"
		refuses := func(text string) {
			t.Helper()
			if got := run(t, c, "", "node", "forget", addr); got.status != 1 || !strings.Contains(got.stderr, text) {
				t.Errorf("got %+v, want %q", got, text)
			}
		}
		refuses("No drained node")
		mustRun(t, c, "", "node", "drain", addr)
		refuses("still runs")
		c.Machines[2].Stop()
		c.AwaitRecovery()
		wantHealth(t, c, 0, "dog node forget "+addr)
		mustRun(t, c, "", "node", "forget", addr)
		if got := mustRun(t, c, "", "cluster", "health"); strings.Contains(got, addr) {
			t.Errorf("health: %s", got)
		}
	})
}
