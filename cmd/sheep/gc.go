package main

import (
	"os"
	"runtime/debug"
)

// gcPercent is how much garbage may pile up, in per cent of the live heap. Go's default is 100.
// Most of a node's heap is the lasting state of open objects, and requests leave little garbage.
const gcPercent = 50

// limitGarbage sets gcPercent, unless the operator has set GOGC.
func limitGarbage() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
}
