//go:build race

package blockdev_test

// The race detector makes sync.Pool forget at random.
const raceEnabled = true
