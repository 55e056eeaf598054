//go:build simruntime

package world

import _ "unsafe" // for linkname

// seeded says that the runtime has the edits of ../overlay.go.
const seeded = true

//go:linkname seedRuntime runtime.simSeed
func seedRuntime(seed uint64)

//go:linkname enterProcess runtime.simEnter
func enterProcess(process int)

//go:linkname holdProcess runtime.simHold
func holdProcess(process int, oneIn uint64)
