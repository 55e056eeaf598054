package cache

import (
	"bytes"
	"testing"
)

func FuzzFormats(f *testing.F) {
	f.Add(header{ticket: 1, id: 2, size: 48}.append(nil, &record{seq: 3, from: 4, to: 8})[:fixedHeaderSize-4])
	f.Add(checkpoint{vdi: 1, ticket: 2, durable: 3, pushing: 4, boot: 5}.append(nil)[:checkpointSize-4])
	f.Fuzz(func(t *testing.T, b []byte) {
		b = seal(bytes.Clone(b), 0)
		if h, r, ok := decodeHeader(b); ok && !bytes.Equal(h.append(nil, r), b) {
			t.Errorf("header %+v of %+v does not encode as %x", h, r, b)
		}
		if cp, ok := decodeCheckpoint(b); ok && !bytes.Equal(cp.append(nil), b) {
			t.Errorf("checkpoint %+v does not encode as %x", cp, b)
		}
	})
}
