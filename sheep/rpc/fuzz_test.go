package rpc_test

import (
	"io"
	"net"
	"testing"

	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
)

// FuzzAnswerStream answers three requests with arbitrary bytes, and hangs up. Each request
// must end exactly once, within its buffer.
func FuzzAnswerStream(f *testing.F) {
	for seq := range uint32(4) {
		answer := append(proto.Response{Op: proto.OpReadObj, Seq: seq, DataLen: 4 * seq}.Append(nil), make([]byte, 4*seq)...)
		f.Add(append(answer, answer...))
	}
	f.Fuzz(func(t *testing.T, stream []byte) {
		const requests, room = 3, 8
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			io.CopyN(io.Discard, far, requests*proto.HeaderSize)
			far.Write(stream)
		}()
		conn, ended := rpc.NewConn(near), make(chan int, 2*requests)
		for range requests {
			conn.Start(proto.Header{Op: proto.OpReadObj, DataLen: room}, nil, make([]byte, room, 2*room),
				func(_ proto.Response, data []byte, _ error) { ended <- len(data) })
		}
		<-conn.Done()
		if len(ended) != requests {
			t.Fatalf("%d of %d requests have ended", len(ended), requests)
		}
		for range requests {
			if n := <-ended; n > room {
				t.Errorf("%d bytes in a buffer of %d", n, room)
			}
		}
	})
}
