//go:build race

package inflight_test

// The race detector makes sync.Pool forget at random.
const raceEnabled = true
