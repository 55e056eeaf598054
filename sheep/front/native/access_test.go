package native_test

import (
	"context"
	"crypto/sha256"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/front/native"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/auth/authtest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/volume/inode"
)

// serveClosed serves a closed node at a UNIX socket, and returns its address.
func serveClosed(t *testing.T, policy auth.Policy) string {
	addr := "unix:" + filepath.Join(t.TempDir(), "s")
	l, err := native.Listen(t.Context(), addr)
	must(t, err)
	d := newWorld(t).daemon(func(p *native.Parts) {
		p.Admin.Keys = policy.Keys
		report.Add(p.Admin.Reports, func(context.Context, sheep.VDIID) (report.Slow, error) { return report.Slow{}, nil })
	})
	var wg sync.WaitGroup
	wg.Go(func() {
		native.New(d, slog.New(slog.DiscardHandler), native.Config{Gate: auth.NewGate(policy)}).Serve(t.Context(), l)
	})
	t.Cleanup(wg.Wait)
	return addr
}

func TestRolesAreEnforced(t *testing.T) {
	keys := authtest.NewKeyring(t)
	strict, lenient := serveClosed(t, auth.Policy{Keys: keys}), serveClosed(t, auth.Policy{Keys: keys, ClientsAdmin: true})
	// A request in a wrong version has no effect where it is permitted.
	bare := func(op proto.Opcode) proto.Header { return proto.Header{Version: 99, Op: op} }
	reportOf := func(name string) proto.Header {
		return proto.Header{Version: proto.InternalVersion, Op: proto.OpGetReport, Body: proto.ReportBody{Name: name}.Body()}
	}
	slot := proto.ObjectBody{ID: sheep.InodeObject(1), Off: inode.SlotOffset(0)}.Body()
	needs := map[sheep.Role][]proto.Header{
		sheep.RoleClient: {
			bare(proto.OpReadObj), bare(proto.OpNewVDI), bare(proto.OpLockVDI), bare(proto.OpFlushVDI), reportOf("space"),
			{Op: proto.OpWriteObj, Body: slot}, // a discard of QEMU
		},
		sheep.RoleAdmin: {
			bare(proto.OpMakeFS), bare(proto.OpShutdown), bare(proto.OpKillNode), bare(proto.OpForceRecover),
			bare(proto.OpDelVDI), bare(proto.OpRemoveObj), bare(proto.OpPurgeTrash), reportOf("slow"),
			{Version: proto.ClientVersion, Op: proto.OpWriteObj, Body: slot}, // how C's dog begins a deletion
		},
	}
	for _, op := range ownOps {
		needs[sheep.RoleNode] = append(needs[sheep.RoleNode], bare(proto.Opcode(op)))
	}
	for _, tt := range []struct {
		name, addr string
		as         auth.Credentials
		role       sheep.Role
	}{
		{"a client", strict, auth.Credentials{}, sheep.RoleClient},
		{"a client that may administer", lenient, auth.Credentials{}, sheep.RoleAdmin},
		{"an administrator", strict, auth.Credentials{Keys: keys, Role: sheep.RoleAdmin, Encrypt: true}, sheep.RoleAdmin},
		{"a node", strict, auth.Credentials{Keys: keys, Role: sheep.RoleNode}, sheep.RoleNode},
	} {
		conn, err := rpc.DialAs(t.Context(), tt.addr, tt.as)
		must(t, err)
		for least, requests := range needs {
			for _, h := range requests {
				if resp, _, err := conn.Do(t.Context(), h, make([]byte, 4), nil); err != nil || (resp.Result == proto.ResultDenied) != (tt.role < least) {
					t.Errorf("%s sends %v, which needs role %d: %v, %v", tt.name, h.Op, least, resp.Result, err)
				}
			}
		}
		change := auth.Change{Step: auth.Accept, Key: auth.NewKey()}.Append(nil)
		if resp, _, err := conn.Do(t.Context(), acceptable(proto.OpChangeKeys), change, nil); err != nil || (resp.Result == proto.ResultSuccess) != tt.as.Encrypt {
			t.Errorf("%s adds a key: %v, %v", tt.name, resp.Result, err)
		}
		conn.Close()
	}
}

// FuzzStranger sends any bytes to a closed node. None of them may reach its handler.
func FuzzStranger(f *testing.F) {
	opening := proto.Header{Version: proto.InternalVersion, Op: 0x80, Flags: proto.FlagWrite, DataLen: auth.OpeningSize - proto.HeaderSize}.Append(nil)
	opening = slices.Concat(opening, []byte{1, byte(sheep.RoleNode)}, make([]byte, auth.OpeningSize))[:auth.OpeningSize]
	f.Add(opening, append(make([]byte, sha256.Size), read(1, 1, 1)...))
	f.Add(slices.Concat(opening, read(1, 1, 1)), []byte{})
	f.Add(read(1, 1, 1), opening)
	gate := auth.NewGate(auth.Policy{Keys: authtest.NewKeyring(f)})
	f.Fuzz(func(t *testing.T, first, second []byte) {
		dial, stop := serve(t, unreachableHandler{newHandler(), t}, native.Config{Gate: gate})
		conn := dial()
		go io.Copy(io.Discard, conn)
		conn.Write(first)
		conn.Write(second)
		conn.Close()
		stop()
	})
}

type unreachableHandler struct {
	*handler
	t *testing.T
}

func (u unreachableHandler) Plan(h *proto.Header) native.Plan {
	u.t.Errorf("a stranger's %v has reached the handler", h.Op)
	return native.Plan{Result: proto.ResultInvalid}
}
