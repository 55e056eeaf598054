package journal

import (
	"hash/crc32"
	"testing"
)

func TestABlocksChecksumCoversTheSaltFirst(t *testing.T) {
	want := crc32.Checksum([]byte("\x01\x02\x03\x04\x05\x06\x07\xf8records"), crc32.MakeTable(crc32.Castagnoli))
	if got := blockSum([]byte("not covered.records"), 0xf807060504030201); got != want {
		t.Errorf("got %#x, want %#x", got, want)
	}
}
