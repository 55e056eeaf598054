package proto_test

import (
	"strings"
	"testing"

	"sheepdog/sheep/rpc/proto"
)

func TestEachClientGetsAResultThatItCanPrint(t *testing.T) {
	for code := range proto.Result(256) {
		if strings.HasPrefix(code.String(), "Invalid error code") || code == proto.ResultInvalidated || code == proto.ResultBufferSmall { // nobody prints these
			continue
		}
		sent := proto.Response{Result: code.ForClient()}
		for op := range proto.OpGetVNodes + 1 {
			for version := range uint8(3) {
				got := sent.Printable(&proto.Header{Op: op, Version: version})
				highest := proto.ResultVNodes // of C's dog
				if op < 0x80 && version < 2 {
					highest = proto.ResultReadOnly // of QEMU
				}
				acted := got.Result == proto.ResultSuccess || got.Result == proto.ResultReadOnly || got.Result == proto.ResultInvalid
				if got.Result > highest || got != sent && acted || got.Exact() != sent {
					t.Fatalf("%v of version %d gets %#x for %#x, and our client reads %#x", op, version, uint32(got.Result), uint32(code), uint32(got.Exact().Result))
				}
			}
		}
	}
}
