package archive

import (
	"bytes"
	"encoding/hex"
	"maps"
	"reflect"
	"strings"
	"testing"
	"time"
)

func sampleLog(f Format) saveLog {
	return saveLog{f, Layout{3, 0x11, 22}, []Save{{1, "one", time.Unix(0x6b2dd27c, 0), f.sum(nil), f != SHA1}}}
}

func TestTheBytesAreThoseOfC(t *testing.T) {
	const sum = "da39a3ee5e6b4b0d3255bfef95601890afd80709"
	zeroes := func(n int) string { return strings.Repeat("00", n) }
	want := "01c0e1fe01000000031116" + zeroes(21) + "010000006f6e65" + zeroes(257) + "7cd22d6b00000000" + sum + zeroes(4)
	if got := hex.EncodeToString(sampleLog(SHA1).encode()); got != want {
		t.Errorf("log: got %s, want %s", got, want)
	}
	one := trunk{0x8001f1a500000000: {Layout: Layout{1, 0, 20}, list: SHA1.sum(nil)}}
	if got, want := hex.EncodeToString(one.encode()), "00000000a5f1018001001400"+sum; got != want {
		t.Errorf("trunk: got %s, want %s", got, want)
	}
}

func TestATornRecordOfCIsIgnored(t *testing.T) {
	want := sampleLog(SHA1)
	if got, err := decodeLog(append(want.encode(), 2, 0, 0)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}

func TestOurLogNoticesEveryChange(t *testing.T) {
	b := sampleLog(SHA256).encode()
	for i := range b {
		_, cut := decodeLog(b[:i])
		b[i]++
		_, changed := decodeLog(b)
		b[i]--
		if cut == nil || changed == nil {
			t.Errorf("byte %d: got %v for a cut and %v for a change", i, cut, changed)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(sampleLog(SHA1).encode())
	f.Add(sampleLog(SHA256).encode())
	f.Add(trunk{7: {list: SHA1.sum(nil)}}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if want, err := decodeLog(b); err == nil {
			if got, err := decodeLog(want.encode()); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("log: got %v, %v, want %v", got, err, want)
			}
		}
		if want, err := decodeTrunk(bytes.NewReader(b), SHA1); err == nil {
			if got, err := decodeTrunk(bytes.NewReader(want.encode()), SHA1); err != nil || !maps.Equal(got, want) {
				t.Errorf("trunk: got %v, %v, want %v", got, err, want)
			}
		}
	})
}
