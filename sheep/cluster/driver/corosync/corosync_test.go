package corosync_test

import (
	"crypto/rand"
	"os"
	"testing"

	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/clustertest"
	"sheepdog/sheep/cluster/driver/corosync"
	"sheepdog/sheep/cluster/driver/external"
	"sheepdog/tests/lib/harness"
)

func TestMain(m *testing.M) {
	os.Exit(clustertest.Main(m, func(name string) cluster.Driver { return corosync.New(name, external.Config{}) }))
}

// TestDriver uses one host, because the suite expects a single member to make progress.
// TestExternalDrivers in tests has three.
func TestDriver(t *testing.T) {
	cfg := external.Config{}.WithDefaults()
	clustertest.Drivers(t, clustertest.Suite{
		Place: func(*testing.T) string { return rand.Text() },
		Lease: cfg.Lease(), Expel: cfg.Timeout, Slow: true, Wrapper: harness.Corosync(t),
	})
}
