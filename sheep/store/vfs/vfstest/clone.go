package vfstest

import (
	"maps"
	"slices"
)

// Clone returns an unlocked copy of the disk, in which the same data is yet to be synced.
// The next process finds that after a kill, and a Crash may still take it.
func (m *Memory) Clone() *Memory {
	m.mu.Lock()
	defer m.mu.Unlock()
	clones := map[*inode]*inode{nil: nil}
	file := func(n *inode) *inode {
		if _, ok := clones[n]; !ok {
			clones[n] = &inode{n.now.clone(), n.durable.clone(), maps.Clone(n.unsynced), n.truncated}
		}
		return clones[n]
	}
	names := func(old map[string]*inode) map[string]*inode {
		fresh := make(map[string]*inode, len(old))
		for name, n := range old {
			fresh[name] = file(n)
		}
		return fresh
	}
	after := &Memory{dirs: map[string]*directory{}, total: m.total, free: m.free}
	for name, d := range m.dirs {
		clone := &directory{now: names(d.now), durable: names(d.durable), attrs: d.attrs}
		for _, step := range d.steps {
			step = slices.Clone(step)
			for i := range step {
				step[i].node = file(step[i].node)
			}
			clone.steps = append(clone.steps, step)
		}
		after.dirs[name] = clone
	}
	return after
}
