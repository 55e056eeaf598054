package checksum

import "sync/atomic"

// pageLen is the number of checksums in a page.
const pageLen = 64

type page [pageLen]atomic.Uint32

// All tables share these two pages, and never write to them.
var (
	unknownPage = new(page)
	zeroPage    = func() *page {
		p := new(page)
		for i := range p {
			p[i].Store(zeroSum)
		}
		return p
	}()
)

// A table has the checksums of one file. Holes and unknown ranges take no memory.
type table struct {
	pages   [maxBlocks / pageLen]atomic.Pointer[page]
	len     int64
	missing atomic.Int64 // how many checksums are unknown
}

// fill sets all checksums to those of unknownPage or zeroPage. No set may run meanwhile.
func (t *table) fill(shared *page) {
	for i := range t.pages {
		t.pages[i].Store(shared)
	}
	if shared == unknownPage {
		t.missing.Store(t.len)
	} else {
		t.missing.Store(0)
	}
}

func (t *table) get(i int64) uint32 { return t.pages[i/pageLen].Load()[i%pageLen].Load() }

func (t *table) set(i int64, sum uint32) {
	if t.get(i) == sum {
		return
	}
	switch old := t.own(i / pageLen)[i%pageLen].Swap(sum); {
	case old == unknown && sum != unknown:
		t.missing.Add(-1)
	case old != unknown && sum == unknown:
		t.missing.Add(1)
	}
}

// own returns page n, after it has replaced a shared one by a copy.
func (t *table) own(n int64) *page {
	if p := t.pages[n].Load(); p == unknownPage || p == zeroPage {
		var clone page
		for i := range clone {
			clone[i].Store(p[i].Load())
		}
		t.pages[n].CompareAndSwap(p, &clone)
	}
	return t.pages[n].Load()
}
