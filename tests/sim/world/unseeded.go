//go:build !simruntime

package world

// seeded says that the runtime has the edits of ../overlay.go. Without them the functions
// below do nothing.
const seeded = false

// seedRuntime makes the order of goroutines and all random numbers follow from seed.
func seedRuntime(seed uint64) {}

// enterProcess makes the calling goroutine, and those that it starts, part of a process.
func enterProcess(process int) {}

// holdProcess lets the held goroutines of a process go on. From then on it holds one in so
// many of those that wake up: all for 1, none for 0.
func holdProcess(process int, oneIn uint64) {}
