package command_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/cmd/dog/internal/command"
	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/proto"
)

// A mortalConn is a connection of a dog that is killed after so many requests.
type mortalConn struct {
	remote.Conn
	left *atomic.Int64
}

func (c mortalConn) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	if c.left.Add(-1) < 0 {
		return proto.Response{}, nil, sheep.ErrNetwork
	}
	return c.Conn.Do(ctx, h, payload, into)
}

// killedAfter runs dog, kills it after so many requests, and reports whether it had done by
// then.
func killedAfter(t *testing.T, c *cluster, requests int, args ...string) bool {
	t.Helper()
	var left atomic.Int64
	left.Store(int64(requests))
	return command.Run(t.Context(), command.Env{
		Program: "dog", Args: args, Stdin: strings.NewReader(""), Stdout: io.Discard, Stderr: io.Discard,
		Dial: func(ctx context.Context, addr string, _ auth.Credentials) (remote.Conn, error) {
			conn, err := c.dial(ctx, addr, auth.Credentials{})
			if err != nil {
				return nil, err
			}
			return mortalConn{conn, &left}, nil
		},
	}) == cli.ExitSuccess
}

// TestARestoredDiskIsWholeOrAbsent kills dog at every step of a restore from the trash, and
// then restores again.
func TestARestoredDiskIsWholeOrAbsent(t *testing.T) {
	simulate(t, func(t *testing.T) {
		want := strings.Repeat("x", 3<<20)
		for n, done := 0, false; !done; n++ {
			c := formatted(t, 1, 1, 0)
			mustRun(t, c, "", "vdi", "create", "-z", "20", "disk", "3M")
			mustRun(t, c, want, "vdi", "write", "disk")
			mustRun(t, c, "", "vdi", "delete", "disk")
			done = killedAfter(t, c, n, "vdi", "trash", "restore", "disk")
			r := run(t, c, "", "vdi", "read", "disk")
			there := r.status == cli.ExitSuccess
			if there && r.stdout != want || done && !there {
				t.Fatalf("dog was killed after %d requests: the disk is not whole: %s", n, r.stderr)
			}
			r = run(t, c, "", "vdi", "trash", "restore", "disk")
			if got := run(t, c, "", "vdi", "read", "disk"); (r.status == cli.ExitSuccess) == there || got.stdout != want {
				t.Errorf("dog was killed after %d requests, and restores no more: %+v", n, r)
			}
			if left := mustRun(t, c, "", "vdi", "list", "-r", "disk.restore"); left != "" {
				t.Errorf("dog was killed after %d requests, and its next run leaves\n%s", n, left)
			}
		}
	})
}

func TestAPurgeThatFailsIsReported(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 2, 2, 0)
		c.fail(proto.OpGetTrash, proto.ResultInvalid)
		wantResult(t, run(t, c, "", "vdi", "trash", "purge", "-f"), result{status: cli.ExitSystem, stderr: "" +
			"Failed to empty the trash of 127.0.0.1:7000: Invalid parameters\nFailed to empty the trash of 127.0.0.1:7001: Invalid parameters\n"})
	})
}

func TestARestoreNamesTheNodeThatHasLeft(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 2, 1, 0)
		mustRun(t, c, "", "vdi", "create", "-P", "-z", "20", "test", "8M")
		mustRun(t, c, "", "vdi", "delete", "test")
		for i, m := range c.Machines { // one has the inode, and both have data
			m.Stop()
			synctest.Wait()
			wantRefusal(t, c, "", "Try again when "+m.Config.Addr.String()+" can be reached", "vdi", "trash", "restore", "-p", fmt.Sprint(firstPort+1-i), "test")
			m.Start()
			c.AwaitRecovery()
		}
		mustRun(t, c, "", "vdi", "trash", "restore", "test")
	})
}
