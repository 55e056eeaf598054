package sheeptest

import (
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
)

// Seeds returns n seeds for a random test, or a tenth as many with -short. They count up
// from 1, so that a change is judged by the same cases each time. With SHEEP_TEST_LONG,
// which make nightly sets, they are new ones.
//
// SHEEP_TEST_SEEDS sets another number, and SHEEP_TEST_SEED names the only seed.
func Seeds(t testing.TB, n uint64) []uint64 {
	t.Helper()
	if s, ok := number(t, "SHEEP_TEST_SEED"); ok {
		return []uint64{s}
	}
	if asked, ok := number(t, "SHEEP_TEST_SEEDS"); ok {
		n = asked
	} else if testing.Short() {
		n /= 10
	}
	first := uint64(1)
	if os.Getenv("SHEEP_TEST_LONG") != "" {
		first = rand.Uint64()
	}
	all := make([]uint64, max(n, 1))
	for i := range all {
		all[i] = first + uint64(i)
	}
	return all
}

func number(t testing.TB, variable string) (n uint64, set bool) {
	t.Helper()
	v := os.Getenv(variable)
	if v == "" {
		return 0, false
	}
	n, err := strconv.ParseUint(v, 10, 64)
	if err != nil {
		t.Fatalf("%s: %v", variable, err)
	}
	return n, true
}

// Seed returns the first of Seeds, and logs it.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed := Seeds(t, 1)[0]
	t.Logf("SHEEP_TEST_SEED=%d", seed)
	return seed
}

// Rand returns a generator that begins at Seed.
func Rand(t testing.TB) *rand.Rand {
	t.Helper()
	return rand.New(rand.NewPCG(Seed(t), 1))
}
