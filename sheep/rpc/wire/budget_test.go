package wire_test

import (
	"testing"
	"testing/synctest"

	"sheepdog/sheep/rpc/wire"
)

const mib = 1 << 20

// A holder is a connection of a source that holds so many bytes.
type holder struct {
	source string
	held   int64
}

func (h holder) Held() int64      { return h.held }
func (h holder) Completed() int64 { return 0 }
func (h holder) Source() string   { return h.source }

func TestTheSharesOfMemory(t *testing.T) {
	first := holder{"a", 40 * mib}
	for _, test := range []struct {
		name            string
		holder          wire.Holder
		perHolder, most int64
	}{
		{"a connection gets half of its source's three quarters", first, 0, 20 * mib},
		{"within its own limit", first, 45 * mib, 5 * mib},
		{"its sibling gets half of the rest", holder{"a", 0}, 0, 40 * mib},
		{"another source gets three quarters of the rest", holder{"b", 0}, 0, 90 * mib},
		{"a nil holder gets all the rest", nil, 0, 120 * mib},
	} {
		b := wire.Budget{Size: 160 * mib, PerHolder: test.perHolder}
		b.TryTake(first.held, holder{"a", 0})
		if b.TryTake(test.most+1, test.holder) || !b.TryTake(test.most, test.holder) {
			t.Errorf("%s: the limit is not %d MiB", test.name, test.most/mib)
		}
	}
}

func TestASmallRequestWaitsOnlyForItsOwnConnection(t *testing.T) {
	b := wire.Budget{Size: mib}
	b.TryTake(mib, holder{"a", 0})
	if !b.TryTake(wire.LargePayload, holder{"a", 0}) {
		t.Error("it waits for another connection")
	}
	if b.TryTake(wire.LargePayload, holder{"a", 2 * wire.LargePayload}) {
		t.Error("the small requests of a connection have no bound")
	}
}

func TestSmallRequestsPassALargeOneUnlessFIFO(t *testing.T) {
	for fifo, want := range map[bool]int64{true: 60, false: 70} {
		synctest.Test(t, func(t *testing.T) {
			b, stop := wire.Budget{Size: 100, FIFO: fifo}, make(chan struct{})
			b.TryTake(60, nil)
			go b.Take(50, nil, stop)
			synctest.Wait()
			go b.Take(10, nil, nil)
			synctest.Wait()
			if got := b.Used(); got != want {
				t.Errorf("FIFO %t: %d bytes are taken, want %d", fifo, got, want)
			}
			close(stop)
			synctest.Wait()
			if got := b.Used(); got != 70 {
				t.Errorf("FIFO %t: after the large one gave up, %d bytes are taken, want 70", fifo, got)
			}
		})
	}
}
