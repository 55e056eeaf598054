package nbd_test

import (
	"context"
	"sync/atomic"
	"testing"

	"sheepdog/nbd"
	"sheepdog/sheep/base/block"
)

// A limited export reports the bytes that its requests count for.
type limited struct {
	exports
	counted *atomic.Uint32
}

type limitedDevice struct {
	block.Device
	counted *atomic.Uint32
}

func (l limited) Open(ctx context.Context, name string, c block.Client) (block.Device, nbd.Info, error) {
	dev, info, err := l.exports.Open(ctx, name, c)
	return limitedDevice{dev, l.counted}, info, err
}

func (limitedDevice) Limited() bool { return true }

func (d limitedDevice) Throttle(_ context.Context, n uint32) error {
	d.counted.Add(n)
	return nil
}

func TestZeroesThatAllocateCountAsData(t *testing.T) {
	const noHole, size = 2, 1 << 20
	l := limited{exports{"a": newMemory(size)}, new(atomic.Uint32)}
	c := serve(t, l, nbd.Config{MaxRequest: size / 4}).open(t, "a", simple)
	for _, test := range []struct {
		name       string
		cmd, flags uint16
		length     uint64
		want       uint32
	}{
		{"a trim", cmdTrim, 0, size, 0},
		{"zeroes that may be a hole", cmdZeroes, 0, size, 0},
		{"zeroes that allocate", cmdZeroes, noHole, size, size},
		{"zeroes beyond the end", cmdZeroes, noHole, 1 << 31, 0},
	} {
		c.request(test.cmd, test.flags, 0, test.length)
		c.simple(0)
		if got := l.counted.Swap(0); got != test.want {
			t.Errorf("%s: counted as %d bytes, want %d", test.name, got, test.want)
		}
	}
}
