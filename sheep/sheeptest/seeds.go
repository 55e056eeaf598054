package sheeptest

import (
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
)

// Seeds returns n new seeds for a random test, or a tenth as many with -short.
// SHEEP_TEST_SEEDS sets another number, and SHEEP_TEST_SEED names the only seed.
func Seeds(t *testing.T, n uint64) []uint64 {
	t.Helper()
	number := func(name string, otherwise uint64) uint64 {
		v := os.Getenv(name)
		if v == "" {
			return otherwise
		}
		n, err := strconv.ParseUint(v, 10, 64)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		return n
	}
	if s := number("SHEEP_TEST_SEED", 0); s != 0 {
		return []uint64{s}
	}
	if testing.Short() {
		n = max(n/10, 1)
	}
	all := make([]uint64, number("SHEEP_TEST_SEEDS", n))
	for i := range all {
		all[i] = rand.Uint64()
	}
	return all
}

// Rand returns a generator with a fresh seed, which it logs.
func Rand(t *testing.T) *rand.Rand {
	t.Helper()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	return rand.New(rand.NewPCG(seed, 1))
}
