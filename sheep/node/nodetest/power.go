package nodetest

import (
	"math/rand/v2"
	"slices"
)

// PowerCut takes the power from all running machines at once. Each disk keeps a random
// part of what was not synced, or nothing of it if luck is nil.
func (c *Cluster) PowerCut(luck *rand.Rand) {
	running := slices.DeleteFunc(slices.Clone(c.Machines), func(m *Machine) bool { return !m.Running() })
	for _, m := range running {
		m.run.unplug()
	}
	for _, m := range running {
		m.Disk = m.Disk.Crash(luck)
	}
	for _, m := range running {
		m.Crash()
	}
}
