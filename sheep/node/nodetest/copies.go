package nodetest

import (
	"errors"

	"sheepdog/sheep"
)

// ReadCopy returns the running node's copy of an object, or nil if it has none.
func (m *Machine) ReadCopy(id sheep.ObjectID) []byte {
	m.cluster.t.Helper()
	info, err := m.Store().Stat(id)
	if errors.Is(err, sheep.ErrNoObject) {
		return nil
	}
	m.check(id, err)
	p := make([]byte, info.Size)
	m.check(id, m.Store().Read(id, info.Size, p, 0))
	return p
}

// WriteCopy applies w to the running node's copy alone, as a write of the given epoch.
// The copy keeps valid checksums. A new copy has the cluster's default size.
func (m *Machine) WriteCopy(id sheep.ObjectID, epoch sheep.Epoch, w sheep.Write) {
	m.cluster.t.Helper()
	size := id.Size(m.Store().Config().BlockShift)
	if info, err := m.Store().Stat(id); err == nil {
		size = info.Size
	}
	commit, err := m.Store().Write(id, size, epoch, &w)
	m.check(id, err)
	m.check(id, commit.Wait(m.cluster.t.Context()))
}

// DropCopy removes the running node's copy, if it has one, and leaves no tombstone.
func (m *Machine) DropCopy(id sheep.ObjectID) {
	m.cluster.t.Helper()
	if m.Store().Has(id) {
		commit, err := m.Store().Discard(id)
		m.check(id, err)
		m.check(id, commit.Wait(m.cluster.t.Context()))
	}
}

func (m *Machine) check(id sheep.ObjectID, err error) {
	m.cluster.t.Helper()
	if err != nil {
		m.cluster.t.Fatalf("copy of %v at %v: %v", id, m.Config.Addr, err)
	}
}
