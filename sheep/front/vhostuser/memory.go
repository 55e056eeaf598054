package vhostuser

import (
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
)

const (
	maxRegions  = 256
	logPageSize = 4096 // bytes of guest memory for each bit of the dirty log
)

var errTruncated = errors.New("the front end has truncated its shared memory")

// A memory is all that a front end shares. Requests keep guest addresses, and touch the
// memory only within access. So a change waits for copies, but never for the Device.
type memory struct {
	// Only the control goroutine writes the fields, so it reads them without mu.
	mu       sync.RWMutex
	features uint64   // guarded by mu; as negotiated
	regions  []region // guarded by mu; the newest first
	dirtyLog mapping  // guarded by mu
	inflight mapping  // guarded by mu; an inflightTable for each queue
}

// A region is a contiguous part of the guest's memory.
type region struct {
	mapping
	guest, user uint64 // its address in the guest, and in the front end's process
	removed     bool   // it stays usable until purge
}

// change runs fn while no request touches the memory.
func (m *memory) change(fn func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	fn()
}

func (m *memory) add(r region) {
	m.change(func() { m.regions = slices.Insert(m.regions, 0, r) })
}

// remove marks the matching regions for the next purge.
func (m *memory) remove(match func(region) bool) {
	m.change(func() {
		for i, r := range m.regions {
			m.regions[i].removed = r.removed || match(r)
		}
	})
}

func (m *memory) purge() {
	m.change(func() {
		for _, r := range m.regions {
			if r.removed {
				r.unmap()
			}
		}
		m.regions = slices.DeleteFunc(m.regions, func(r region) bool { return r.removed })
	})
}

// close unmaps everything. No queue may run.
func (m *memory) close() {
	for _, r := range m.regions {
		r.unmap()
	}
	m.dirtyLog.unmap()
	m.inflight.unmap()
}

// access runs fn, which may call the methods below and must not wait. It turns the SIGBUS
// of a truncated file into errTruncated.
func (m *memory) access(fn func() error) (err error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		switch p := recover().(type) {
		case nil:
		case interface{ Addr() uintptr }:
			err = errTruncated
		default:
			panic(p)
		}
	}()
	return fn()
}

func (m *memory) has(feature uint64) bool { return m.features&feature != 0 }

// atUser returns n bytes at an address of the front end, or nil unless one region has all.
func (m *memory) atUser(addr uint64, n int) []byte {
	for i := range m.regions {
		r := &m.regions[i]
		if off := addr - r.user; off < uint64(len(r.bytes)) && n <= len(r.bytes[off:]) {
			return r.bytes[off:][:n]
		}
	}
	return nil
}

// atGuest returns the bytes from a guest address to the end of its region.
func (m *memory) atGuest(addr uint64) ([]byte, error) {
	for i := range m.regions {
		r := &m.regions[i]
		if off := addr - r.guest; off < uint64(len(r.bytes)) {
			return r.bytes[off:], nil
		}
	}
	return nil, fmt.Errorf("guest address %#x is not shared; all memory of the guest needs share=on", addr)
}

// read fills p from a guest address.
func (m *memory) read(p []byte, addr uint64) error {
	for len(p) > 0 {
		from, err := m.atGuest(addr)
		if err != nil {
			return err
		}
		n := copy(p, from)
		p, addr = p[n:], addr+uint64(n)
	}
	return nil
}

// write copies p to a guest address.
func (m *memory) write(p []byte, addr uint64) error {
	for len(p) > 0 {
		to, err := m.atGuest(addr)
		if err != nil {
			return err
		}
		n := copy(to, p)
		m.markDirty(addr, n)
		p, addr = p[n:], addr+uint64(n)
	}
	return nil
}

// markDirty tells a live migration to send n bytes at a guest address again. It must follow
// the write, or the front end could send the old bytes and clear the mark.
func (m *memory) markDirty(addr uint64, n int) {
	if !m.has(featureLogAll) {
		return
	}
	end := min((addr+uint64(n)-1)/logPageSize+1, 8*uint64(len(m.dirtyLog.bytes)))
	for page := addr / logPageSize; page < end; page++ {
		setBit(m.dirtyLog.bytes, page)
	}
}
