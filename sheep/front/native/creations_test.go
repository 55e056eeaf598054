package native_test

import (
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/front/native"
	"sheepdog/sheep/rpc/proto"
)

func TestReadOnlyIsAnsweredAfterWhatWasCreatedBefore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.created = make(chan struct{})
		dial, stop := serve(t, w.daemon(), native.Config{})
		defer stop()
		conn := dial()
		defer conn.Close()
		ask := func(op proto.Opcode, seq uint32) {
			h := proto.Header{Op: op, Flags: proto.FlagWrite, Seq: seq, DataLen: 1, Body: proto.ObjectBody{ID: sheep.DataObject(5, seq)}.Body()}
			send(conn, append(h.Append(nil), 'x'))
			synctest.Wait()
		}
		ask(proto.OpCreateAndWriteObj, 1)
		for seq, op := range map[uint32]proto.Opcode{2: proto.OpWriteObj, 3: proto.OpCreateAndWriteObj} {
			w.fail(sheep.ErrReadOnly)
			ask(op, seq)
		}
		go func() {
			synctest.Wait()
			close(w.created)
		}()
		if resp, _ := receive(t, conn); resp.Seq != 1 || resp.Result != proto.ResultSuccess {
			t.Errorf("the first answer is %v to request %d, want that to the creation", resp.Result, resp.Seq)
		}
		for range 2 {
			if resp, _ := receive(t, conn); resp.Result != proto.ResultReadOnly {
				t.Errorf("%v to request %d, want %v", resp.Result, resp.Seq, proto.ResultReadOnly)
			}
		}
	})
}
