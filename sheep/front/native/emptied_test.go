package native_test

import (
	"io"
	"net"
	"slices"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// qemu sends requests as QEMU numbers them, from 0 on.
type qemu struct {
	t    *testing.T
	addr string
}

func (q qemu) dial() net.Conn {
	q.t.Helper()
	nc, err := net.Dial("tcp", q.addr)
	if err != nil {
		q.t.Fatal(err)
	}
	q.t.Cleanup(func() { nc.Close() })
	return nc
}

func (q qemu) ask(nc net.Conn, h proto.Header, data []byte) {
	q.t.Helper()
	h.DataLen = uint32(len(data))
	if _, err := nc.Write(append(h.Append(nil), data...)); err != nil {
		q.t.Fatal(err)
	}
	var answer [proto.HeaderSize]byte
	if _, err := io.ReadFull(nc, answer[:]); err != nil {
		q.t.Fatal(err)
	}
	if resp, err := proto.DecodeResponse(answer[:]); err != nil || resp.Result != proto.ResultSuccess {
		q.t.Errorf("%v: %v, %v", h.Op, resp.Result, err)
	}
}

// QEMU 5.2 empties the disk when it deletes a snapshot. What it discards is gone.
func TestDeletingASnapshotLeavesTheDisk(t *testing.T) {
	w := newWorld(t)
	q := qemu{t, w.start(t)}
	inode := sheep.InodeObject(5)
	if err := w.Memory.Write(t.Context(), sheep.Ref{ID: inode, Size: sheep.InodeSize}, &sheep.Write{Create: true}); err != nil {
		t.Fatal(err)
	}
	zero := func(slots int) (proto.Header, []byte) {
		return proto.Header{
			Op: proto.OpWriteObj, Flags: proto.FlagWrite | proto.FlagCache,
			Body: proto.ObjectBody{ID: inode, Off: proto.MapOffset}.Body(),
		}, make([]byte, proto.MapEntrySize*slots)
	}
	written := func() bool {
		return slices.ContainsFunc(w.took(), func(call string) bool { return call != `lookup "a" "" 0` })
	}
	data, control := q.dial(), q.dial()
	q.ask(control, proto.Header{Version: 1, Op: proto.OpLockVDI, Flags: proto.FlagWrite}, proto.AppendLookup(nil, "a", ""))
	written()
	h, slots := zero(1)
	q.ask(data, h, slots)
	if !written() {
		t.Error("a discard was not done")
	}
	for _, n := range []int{1, 8} {
		other := q.dial()
		for range 2 { // batches
			h, slots := zero(n)
			q.ask(other, h, slots)
		}
		if written() {
			t.Errorf("%d slots of the disk were emptied", n)
		}
	}
}

// QEMU may take what has become a snapshot for the disk. dog empties the snapshot that it
// deletes.
func TestOnlyDogEmptiesSnapshots(t *testing.T) {
	for _, c := range []struct {
		who   string
		h     proto.Header
		slots int
		first bool // request of its connection
		want  []string
	}{
		{"QEMU discards", proto.Header{Seq: 7, Flags: proto.FlagCache}, 1, false, []string{"write 8000000500000000 4664+4 zeroes durable"}},
		{"QEMU without a cache discards", proto.Header{Seq: 7, Flags: proto.FlagDirect}, 1, false, []string{"write 8000000500000000 4664+4 zeroes durable"}},
		{"QEMU deletes another snapshot", proto.Header{Flags: proto.FlagCache}, 8, true, nil},
		{"dog deletes", proto.Header{Version: proto.ClientVersion, Flags: proto.FlagDirect}, 8, true, []string{"write 8000000500000000 4664+32 durable"}},
	} {
		t.Run(c.who, func(t *testing.T) {
			w := newWorld(t)
			_, err := w.self.Plans().Plan(t.Context(), sheep.Scope{}, 0, nil)
			must(t, err)
			inode := sheep.InodeObject(5)
			if err := w.Memory.Write(t.Context(), sheep.Ref{ID: inode, Size: sheep.InodeSize}, &sheep.Write{Create: true}); err != nil {
				t.Fatal(err)
			}
			q := qemu{t, w.start(t)}
			conn := q.dial()
			if !c.first {
				q.ask(conn, proto.Header{Op: proto.OpReadObj, Body: proto.ObjectBody{ID: inode}.Body()}, nil)
			}
			w.took()
			c.h.Op, c.h.Flags, c.h.Body = proto.OpWriteObj, c.h.Flags|proto.FlagWrite, proto.ObjectBody{ID: inode, Off: proto.MapOffset}.Body()
			q.ask(conn, c.h, make([]byte, proto.MapEntrySize*c.slots))
			want(t, w, c.want...)
		})
	}
}
