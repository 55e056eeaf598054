package native_test

import (
	"net/netip"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/access"
	"sheepdog/sheep/front/native"
	"sheepdog/sheep/rpc/proto"
)

func TestSharedLocksKeepInodesCoherent(t *testing.T) {
	inode := sheep.InodeObject(5)
	refresh := proto.Header{Op: proto.OpReadObj, Flags: proto.FlagTGT, Body: proto.ObjectBody{ID: inode}.Body()}
	probe := func(op proto.Opcode, f proto.Flags, id sheep.ObjectID, off uint32) proto.Header {
		return proto.Header{Op: op, Flags: f, Body: proto.ObjectBody{ID: id, Off: off}.Body()}
	}
	tests := []struct {
		name    string
		state   sheep.ShareState // 0: this gateway does not share the VDI
		h       proto.Header
		data    string
		room    int
		want    proto.Result
		becomes sheep.ShareState // 0: nothing is logged
	}{
		{"an invalidated share refuses reads", sheep.ShareInvalidated, probe(proto.OpReadObj, proto.FlagTGT, 5<<32, 0), "", 1, proto.ResultInvalidated, 0},
		{"an invalidated share refuses writes", sheep.ShareInvalidated, probe(proto.OpWriteObj, proto.FlagTGT, 5<<32, 0), "x", 0, proto.ResultInvalidated, 0},
		{"an invalidated share refuses creates", sheep.ShareInvalidated, probe(proto.OpCreateAndWriteObj, proto.FlagTGT, 5<<32, 0), "x", 0, proto.ResultInvalidated, 0},
		{"clients that do not take part are not checked", sheep.ShareInvalidated, probe(proto.OpReadObj, 0, inode, 0), "", 1, proto.ResultSuccess, 0},
		{"the refresh read makes the share valid", sheep.ShareInvalidated, refresh, "", 4_198_968, proto.ResultSuccess, sheep.ShareShared},
		{"another length is no refresh", sheep.ShareInvalidated, refresh, "", 4_198_967, proto.ResultInvalidated, 0},
		{"a valid share needs no refresh", sheep.ShareShared, refresh, "", 4_198_968, proto.ResultSuccess, 0},
		{"a map write makes the others invalid", sheep.ShareShared, probe(proto.OpWriteObj, 0, inode, 4664), "abcd", 0, proto.ResultSuccess, sheep.ShareModified},
		{"the next one need not", sheep.ShareModified, probe(proto.OpWriteObj, proto.FlagTGT, inode, 4664), "abcd", 0, proto.ResultSuccess, 0},
		{"a header write does not", sheep.ShareShared, probe(proto.OpWriteObj, 0, inode, 4660), "abcdefgh", 0, proto.ResultSuccess, 0},
		{"nor does a gateway that does not share", 0, probe(proto.OpWriteObj, 0, inode, 4664), "abcd", 0, proto.ResultSuccess, 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld(t)
			conn := dialClient(t, w.start(t))
			ask(t, conn, probe(proto.OpCreateAndWriteObj, 0, inode, 0), []byte("inode"), 0)
			w.share(t, tt.state)
			before := len(w.log.Entries())
			resp, _ := ask(t, conn, tt.h, []byte(tt.data), tt.room)
			if resp.Result != tt.want {
				t.Errorf("result %v, want %v", resp.Result, tt.want)
			}
			var got sheep.ShareState
			if len(w.log.Entries()) > before {
				got = w.self.Locks().LockOf(5).Participants[1].State
			}
			if got != tt.becomes {
				t.Errorf("logged state %d, want %d", got, tt.becomes)
			}
		})
	}
}

// share makes the other gateway share the lock of VDI 5. Unless state is 0, this gateway
// becomes the second participant, in that state.
func (w *world) share(t *testing.T, state sheep.ShareState) {
	t.Helper()
	must(t, w.other.Locks().Lock(t.Context(), 5, cluster.LockRequest{Shared: true}))
	if state != 0 {
		must(t, w.self.Locks().Lock(t.Context(), 5, cluster.LockRequest{Shared: true}))
	}
	if state == sheep.ShareShared || state == sheep.ShareModified {
		must(t, w.self.Locks().Coherence(t.Context(), 5, state == sheep.ShareShared))
	}
	must(t, w.self.Sync(t.Context()))
}

func TestLocksFollowTheHeadOfAName(t *testing.T) {
	w := newWorld(t)
	conn := dialClient(t, w.start(t))
	lock := proto.Header{Op: proto.OpLockVDI, Body: proto.VDIBody{Type: proto.LockShared}.Body()}
	name := proto.AppendLookup(nil, "a", "")
	resp, _ := ask(t, conn, lock, name, 0)
	if got := proto.DecodeVDIReply(resp.Body); got != (proto.VDIReply{VDI: 5, Copies: 2, BlockShift: 22}) {
		t.Errorf("answer %+v", got)
	}
	want(t, w, `lookup "a" "" 0`, `lookup "a" "" 0`)
	if got := w.self.Locks().LockOf(5); got.State != sheep.Shared {
		t.Errorf("got lock %+v, want a shared one", got)
	}

	w.fail(sheep.ErrNoVDI)
	if resp, _ = ask(t, conn, lock, name, 0); resp.Result != proto.ResultNoVDI || resp.Body != ([28]byte{}) {
		t.Errorf("lock of nothing: %+v", resp)
	}
	want(t, w, `lookup "a" "" 0`)
	lock.Body = proto.VDIBody{Type: 7}.Body()
	if resp, _ = ask(t, conn, lock, name, 0); resp.Result != proto.ResultVDILocked {
		t.Errorf("lock of an unknown type: %v", resp.Result)
	}
	w.took()
	must(t, w.self.Locks().SetLocks(t.Context(), false))
	if resp, _ = ask(t, conn, lock, name[:256], 0); resp.Result != proto.ResultSuccess {
		t.Errorf("lock without locking: %v", resp.Result)
	}
	want(t, w, `lookup "a" "" 0`)
}

// TestALockMovesWithASnapshot that is taken in the moment after it.
func TestALockMovesWithASnapshot(t *testing.T) {
	for _, kind := range []proto.LockType{proto.LockNormal, proto.LockSession} {
		w := newWorld(t)
		w.beforeLookup = func() {
			if w.self.Locks().LockOf(5).State != sheep.Exclusive {
				return
			}
			if _, err := w.self.Plans().Plan(t.Context(), sheep.Scope{}, 0, nil); err != nil {
				t.Error(err)
			}
		}
		h := proto.Header{Op: proto.OpLockVDI, Body: proto.VDIBody{Type: kind}.Body()}
		resp, _ := ask(t, dialClient(t, w.start(t)), h, proto.AppendLookup(nil, "a", ""), 0)
		if got := proto.DecodeVDIReply(resp.Body).VDI; resp.Result != proto.ResultSuccess || got != 6 {
			t.Errorf("kind %v: %v, VDI %v", kind, resp.Result, got)
		}
		if got := w.took(); len(got) != 2 || w.self.Locks().LockOf(6).State != sheep.Exclusive {
			t.Errorf("kind %v: got %q and lock %+v, want two lookups and a locked head", kind, got, w.self.Locks().LockOf(6))
		}
	}
}

// TestAQEMUThatClosesADiskLeavesTheLocksOfOthers: it may have lost its own.
func TestAQEMUThatClosesADiskLeavesTheLocksOfOthers(t *testing.T) {
	here := sheep.Initiator{Kind: sheep.KindNative, Machine: netip.MustParseAddr("127.0.0.1")}
	away := sheep.Initiator{Kind: sheep.KindNative, Machine: netip.MustParseAddr("10.0.0.9")}
	for _, tt := range []struct {
		name    string
		holder  sheep.Initiator
		payload string
		unlocks bool
	}{
		{"of its machine", here, "a\x00", true},
		{"of another machine", away, "a\x00", false},
		{"of another door", sheep.Initiator{Kind: sheep.KindNBD, Machine: here.Machine}, "a\x00", false},
		{"taken away by dog", away, "", true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld(t)
			v, _ := w.self.VDI(5)
			_, err := w.self.Attachments().Claim(t.Context(), access.Claim{Disk: v.Name, Writer: access.Writer{Client: tt.holder}, Lock: true})
			must(t, err)
			release := proto.Header{Op: proto.OpReleaseVDI, Body: proto.VDIBody{Base: 5}.Body()}
			if resp, _ := ask(t, dialClient(t, w.start(t)), release, []byte(tt.payload), 0); resp.Result != proto.ResultSuccess {
				t.Errorf("RELEASE_VDI: %v", resp.Result)
			}
			if got := w.self.Locks().LockOf(5).State == sheep.Unlocked; got != tt.unlocks {
				t.Errorf("the lock is released: %v, want %v", got, tt.unlocks)
			}
		})
	}
}

// Clusters of our own driver lock disks from the start.
func TestFormatMayLockDisks(t *testing.T) {
	w := newWorld(t)
	d := w.daemon(func(p *native.Parts) { p.Admin.Locks = true })
	conn := dialClient(t, startServer(t, d, native.Config{}))
	ask(t, conn, proto.Header{Op: proto.OpMakeFS, Flags: proto.FlagWrite}, []byte("plain"), 0)
	if got := w.self.View(); got.Epoch != 1 || got.Settings.Flags != cluster.FlagLocks {
		t.Errorf("got epoch %d with %+v, want a new cluster with locks", got.Epoch, got.Settings)
	}
}

func TestAMountIsAwayWhenItsConnectionHasEnded(t *testing.T) {
	w := newWorld(t)
	conn := dialClient(t, w.start(t))
	lock := proto.Header{Op: proto.OpLockVDI, Body: proto.VDIBody{Type: proto.LockSession}.Body()}
	if resp, _ := ask(t, conn, lock, proto.AppendLookup(nil, "a", ""), 0); resp.Result != proto.ResultSuccess {
		t.Fatal(resp.Result)
	}
	if got := w.self.Locks().LockOf(5); got.Holder.Client.Kind != sheep.KindSheepfs {
		t.Errorf("got lock %+v, want one of sheepfs", got)
	}
	conn.Close()
	eventually(t, func() bool {
		all := w.self.Attachments().All()["a"].Attachments
		return len(all) == 1 && all[0].State == sheep.Away
	})
}
