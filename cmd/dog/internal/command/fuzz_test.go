package command_test

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"sheepdog/cmd/dog/internal/command"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/proto"
)

// A lyingConn overwrites a part of each answer to one opcode. off counts from the start of
// the answer's header.
type lyingConn struct {
	remote.Conn
	op       proto.Opcode
	off      int
	lie      []byte
	truncate bool
}

func (c lyingConn) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	resp, data, err := c.Conn.Do(ctx, h, payload, into)
	if err != nil || h.Op != c.op {
		return resp, data, err
	}
	b := append(resp.Append(nil), data...)
	end := c.off % len(b)
	if end += copy(b[end:], c.lie); c.truncate {
		b = b[:max(end, proto.HeaderSize)]
	}
	resp, err = proto.DecodeResponse(b)
	return resp, into[:copy(into, b[proto.HeaderSize:])], err
}

// FuzzAnswers runs the commands that decode answers against a daemon that lies. They may
// fail, but must end, and must print no escape sequence.
func FuzzAnswers(f *testing.F) {
	ops := []proto.Opcode{
		proto.OpGetNodeList, proto.OpStatCluster, proto.OpReadVDIs, proto.OpReadDelVDIs, proto.OpReadObj, proto.OpGetVDIInfo,
		proto.OpGetVDICopies, proto.OpGetReport, proto.OpStatSheep, proto.OpMDInfo, proto.OpStatRecovery, proto.OpGetTrash,
	}
	for i := range ops {
		f.Add(uint8(i), uint16(proto.HeaderSize), []byte{}, true)
	}
	f.Add(uint8(0), uint16(4), []byte("\xff\xff\xff\xff"), false)                        // the epoch
	f.Add(uint8(4), uint16(proto.HeaderSize+536), bytes.Repeat([]byte{0xff}, 20), false) // size and policy of a VDI
	f.Add(uint8(9), uint16(proto.HeaderSize+24), []byte("\x1b[2J"), false)               // the path of a disk
	f.Fuzz(func(t *testing.T, op uint8, off uint16, lie []byte, truncate bool) {
		synctest.Test(t, func(t *testing.T) {
			c := formatted(t, 1, 1, 0)
			mustRun(t, c, "", "vdi", "create", "web", "4M")
			mustRun(t, c, "wool", "vdi", "write", "web")
			dial := func(ctx context.Context, addr string, as auth.Credentials) (remote.Conn, error) {
				conn, err := c.dial(ctx, addr, as)
				return lyingConn{conn, ops[int(op)%len(ops)], int(off), lie, truncate}, err
			}
			for _, line := range []string{
				"cluster info -v", "cluster health", "node list", "node info", "node md info", "node recovery", "node slow",
				"vdi list", "vdi tree", "vdi lock list", "vdi trash list", "vdi object location web", "vdi track web",
			} {
				var out, errs strings.Builder
				command.Run(t.Context(), command.Env{Args: strings.Fields(line), Stdout: &out, Stderr: &errs, Dial: dial})
				if got := out.String() + errs.String(); strings.Contains(got, "\x1b") {
					t.Errorf("dog %s: %q", line, got)
				}
			}
		})
	})
}
