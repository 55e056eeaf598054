package native_test

import (
	"context"
	"net"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/front/native"
	"sheepdog/sheep/rpc/proto"
)

// slowReads holds each read back until proceed is closed. It checks claims as a gateway does.
type slowReads struct {
	*world
	proceed chan struct{}
}

func (s slowReads) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	<-s.proceed
	return s.Memory.Read(ctx, ref, p, off)
}

func (s slowReads) Write(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	if _, err := ref.Caller.Check(ref.ID.VDI()); err != nil {
		return err
	}
	return s.world.Write(ctx, ref, w)
}

// QEMU's driver has given a connection up without a hang-up that the gateway could see. A write
// waits on that connection behind a read.
func TestAWriteThatQEMUHasAbandonedPrecedesThoseOfItsNextConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		slow := slowReads{w, make(chan struct{})}
		dial, stop := serve(t, w.daemon(func(p *native.Parts) { p.Guard = slow }), native.Config{ConnRequests: 1})
		defer stop()
		message := func(op proto.Opcode, data string) []byte {
			h := proto.Header{Op: op, Flags: proto.FlagWrite, DataLen: uint32(len(data)), Body: proto.ObjectBody{ID: sheep.DataObject(diskA.ID, 0)}.Body()}
			if op == proto.OpReadObj {
				h.Flags, h.DataLen = 0, 3
			}
			return append(h.Append(nil), data...)
		}
		answer := func(conn net.Conn) string {
			t.Helper()
			resp, data := receive(t, conn)
			must(t, resp.Result.Err())
			return string(data)
		}
		first, lock := dial(), proto.Header{Version: proto.ClientVersion, Op: proto.OpLockVDI, Flags: proto.FlagWrite, DataLen: 512}
		send(first, lock.Append(nil), append([]byte(diskA.Name), make([]byte, 511)...))
		answer(first)
		send(first, message(proto.OpCreateAndWriteObj, "one"))
		answer(first)

		abandoned, next := dial(), dial()
		send(abandoned, message(proto.OpReadObj, ""), message(proto.OpWriteObj, "old"))
		synctest.Wait()
		send(next, message(proto.OpWriteObj, "new"))
		synctest.Wait()
		close(slow.proceed)
		answer(abandoned)
		answer(abandoned)
		answer(next)
		send(next, message(proto.OpReadObj, ""))
		if got := answer(next); got != "new" {
			t.Errorf("the volume has %q after the answer to the newer write", got)
		}
	})
}
