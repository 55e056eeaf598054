package world

import (
	"flag"
	"os"
	"testing"
	"testing/cryptotest"
	"testing/synctest"

	"sheepdog/tests/lib/tier"
)

var (
	seed    = flag.Uint64("seed", 0, "the seed to simulate")
	verbose = flag.Bool("verbose", false, "print all events, and the logs of the nodes")
)

// TestSeed is the main function of a worker. It is a test because synctest needs one.
func TestSeed(t *testing.T) {
	if *seed == 0 {
		tier.Skip(t, tier.Helper, "the command in the parent directory runs this test, and so do its tests")
	}
	cryptotest.SetGlobalRandom(t, *seed)
	synctest.Test(t, func(*testing.T) { Run(*seed, os.Stdout, *verbose) })
}
