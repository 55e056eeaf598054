package wire_test

import (
	"testing"
	"testing/synctest"

	"sheepdog/sheep/wire"
)

type holding int64

func (h holding) Held() int64 { return int64(h) }

func (h holding) Completed() int64 { return 0 }

func TestAHolderLeavesAsMuchFreeAsItHolds(t *testing.T) {
	for _, test := range []struct {
		name         string
		holder       wire.Holder
		perHolder, n int64
		want         bool
	}{
		{"up to half", holding(40), 0, 10, true},
		{"beyond half", holding(40), 0, 11, false},
		{"beyond its own limit", holding(40), 45, 6, false},
		{"a newcomer gets half of the rest", holding(0), 0, 30, true},
		{"a nil holder gets all the rest", nil, 0, 60, true},
		{"but no more", nil, 0, 61, false},
	} {
		b := wire.Budget{Size: 100, PerHolder: test.perHolder}
		b.TryTake(40, nil)
		if got := b.TryTake(test.n, test.holder); got != test.want {
			t.Errorf("%s: got %t, want %t", test.name, got, test.want)
		}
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
