package proto_test

import (
	"bytes"
	"math/bits"
	"testing"

	"sheepdog/sheep/rpc/proto"
)

func FuzzHolesDoNotTravel(f *testing.F) {
	for _, holes := range []uint16{0, 1, 0x8000, 0x5a5a, 0xffff} {
		f.Add(holes, uint16(0))
		f.Add(holes, uint16(100))
	}
	f.Fuzz(func(t *testing.T, holes, tail uint16) {
		want := make([]byte, 16<<12+int(tail%4096))
		for i := range want {
			if holes&(1<<(i>>12)) == 0 {
				want[i] = byte(i>>12 + i%7 + 1)
			}
		}
		reply := proto.PackSparse(bytes.Clone(want))
		if most := len(want) - bits.OnesCount16(holes)<<12 + 2; len(reply) > min(most, len(want)) {
			t.Errorf("the reply has %d bytes, want at most %d", len(reply), most)
		}
		got := bytes.Repeat([]byte{0xee}, len(want))
		if err := proto.UnpackSparse(got, copy(got, reply)); err != nil || !bytes.Equal(got, want) {
			t.Errorf("the data has changed: %v", err)
		}
	})
}

func FuzzBlocks(f *testing.F) {
	f.Add(proto.BlockQuery{Key: [16]byte{1}, Suspects: 2, AsOf: 3, Intact: true}.Append(nil), uint16(9000))
	f.Add([]byte{1}, uint16(8192))
	f.Fuzz(func(t *testing.T, b []byte, size uint16) {
		if q, err := proto.DecodeBlockQuery(b); err == nil && !bytes.Equal(q.Append(nil), b) {
			t.Errorf("the query %x became %+v", b, q)
		}
		if d, err := proto.DecodeBlockDigests(b); err == nil && !bytes.Equal(d.Append(nil), b) {
			t.Errorf("the digests %x became %+v", b, d)
		}
		p := make([]byte, size)
		if n := copy(p, b); proto.UnpackSparse(p, n) == nil && n < len(p) && len(p)-n < 4096-2 {
			t.Errorf("%d bytes have passed for %d", n, len(p))
		}
	})
}
