package blockdev_test

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/volume/blockdev"
)

// want fails if d has not the content want from off on.
func want(t *testing.T, d *blockdev.Disk, off uint64, want []byte) {
	t.Helper()
	buf := make([]byte, min(len(want), mib))
	for len(want) > 0 {
		got := buf[:min(len(want), len(buf))]
		if err := d.ReadAt(t.Context(), got, off); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(got, want[:len(got)]) {
			i := 0
			for got[i] == want[i] {
				i++
			}
			t.Fatalf("byte %d of the disk is %#x, want %#x", off+uint64(i), got[i], want[i])
		}
		off, want = off+uint64(len(got)), want[len(got):]
	}
}

func extents(t *testing.T, d *blockdev.Disk, off, n uint64) string {
	t.Helper()
	var list []string
	if err := d.Extents(t.Context(), off, n, func(length uint64, e blockdev.Extent) bool {
		list = append(list, fmt.Sprintf("%s %d", e, length))
		return true
	}); err != nil {
		t.Fatal(err)
	}
	return strings.Join(list, ", ")
}

const mib = 1 << 20

func TestDiskReadsWhatItWrote(t *testing.T) {
	for _, shift := range []uint8{20, 22, 25, 31} {
		t.Run(fmt.Sprint("block size shift ", shift), func(t *testing.T) {
			w := newCluster(t, 1)
			g := w.gateways[0]
			size := uint64(5)<<shift + 12345
			g.createShift("test", size, shift)
			d, _ := g.open("test")
			if d.Size() != size {
				t.Errorf("size %d, want %d", d.Size(), size)
			}
			across := uint64(1)<<shift - 1000
			data := bytes.Repeat([]byte("Sheepdog"), 500)
			g.try(d.WriteAt(t.Context(), data, across, false))
			want(t, d, across, data)
			want(t, d, across-100, make([]byte, 100))
			want(t, d, size-100, make([]byte, 100))
			g.try(d.WriteAt(t.Context(), data[:100], size-100, true))
			want(t, d, size-100, data[:100])
			if n := w.dataObjects(); n != 3 {
				t.Errorf("%d data objects, want 3", n)
			}
			if got, want := extents(t, d, 0, size), fmt.Sprintf("data %d, hole %d, data 12345", 2<<shift, 3<<shift); got != want {
				t.Errorf("extents %s, want %s", got, want)
			}
		})
	}
}

func TestDiskRefuses(t *testing.T) {
	w := newCluster(t, 1)
	g := w.gateways[0]
	g.create("test", 10*mib)
	d, h := g.open("test")
	ctx := t.Context()
	one := []byte{1}
	g.try(d.WriteAt(ctx, one, 0, true))
	g.snapshot(d.VDI(), "s")
	snap, err := blockdev.Open(ctx, h, "test", "s", 0, blockdev.Config{})
	g.try(err)
	for _, c := range []struct {
		what string
		err  error
		want error
	}{
		{"a read past the end", d.ReadAt(ctx, one, 10*mib), sheep.ErrInvalid},
		{"a read across the end", d.ReadAt(ctx, make([]byte, 2), 10*mib-1), sheep.ErrInvalid},
		{"an offset near the largest", d.ReadAt(ctx, make([]byte, 2), 1<<64-1), sheep.ErrInvalid},
		{"a read of nothing at the end", d.ReadAt(ctx, nil, 10*mib), nil},
		{"a write of nothing at the end", d.WriteAt(ctx, nil, 10*mib, true), nil},
		{"a write past the end", d.WriteAt(ctx, one, 10*mib, true), sheep.ErrInvalid},
		{"zeroes past the end", d.Zero(ctx, 5*mib, 6*mib, blockdev.ZeroOptions{}), sheep.ErrInvalid},
		{"zeroes of a length that wraps", d.Zero(ctx, 5*mib, 1<<64-1, blockdev.ZeroOptions{}), sheep.ErrInvalid},
		{"extents past the end", d.Extents(ctx, 0, 11*mib, nil), sheep.ErrInvalid},
		{"a smaller size", d.Resize(ctx, 9*mib), sheep.ErrInvalid},
		{"a size beyond the map", d.Resize(ctx, 4<<40+1), sheep.ErrInvalid},
		{"fast allocation", d.Zero(ctx, 0, mib, blockdev.ZeroOptions{Fast: true, KeepAllocated: true}), sheep.ErrNotSupported},
		{"fast zeroes in a shared object", d.Zero(ctx, 10, 10, blockdev.ZeroOptions{Fast: true}), sheep.ErrNotSupported},
		{"a write to a snapshot", snap.WriteAt(ctx, one, 0, false), sheep.ErrReadOnly},
		{"zeroes in a snapshot", snap.Zero(ctx, 0, 4*mib, blockdev.ZeroOptions{}), sheep.ErrReadOnly},
		{"a resize of a snapshot", snap.Resize(ctx, 20*mib), sheep.ErrReadOnly},
		{"a flush of a snapshot", snap.Flush(ctx), nil},
	} {
		if !errors.Is(c.err, c.want) || c.want == nil && c.err != nil {
			t.Errorf("%s: %v, want %v", c.what, c.err, c.want)
		}
	}
	if _, err := blockdev.Open(ctx, h, "nobody", "", 0, blockdev.Config{}); !errors.Is(err, sheep.ErrNoVDI) {
		t.Errorf("open of no VDI: %v", err)
	}
	if _, err := blockdev.Open(ctx, h, "test", "no tag", 0, blockdev.Config{}); !errors.Is(err, sheep.ErrNoTag) {
		t.Errorf("open of no snapshot: %v", err)
	}
	if !snap.ReadOnly() || d.ReadOnly() {
		t.Error("the snapshot alone is read-only")
	}
	head := d.VDI()
	g.try(d.Close(ctx))
	if d.VDI() != head {
		t.Errorf("a closed disk was %v, want %v", d.VDI(), head)
	}
	if err := d.ReadAt(ctx, one, 0); !errors.Is(err, blockdev.ErrClosed) {
		t.Errorf("a read of a closed disk: %v", err)
	}
	g.try(d.Close(ctx))
}
