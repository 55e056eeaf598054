package command_test

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/cmd/dog/internal/command"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/proto"
)

// A silent daemon takes requests and answers none, as without a majority.
type silent struct{}

func (silent) Do(ctx context.Context, _ proto.Header, _, _ []byte) (proto.Response, []byte, error) {
	<-ctx.Done()
	return proto.Response{}, nil, context.Cause(ctx)
}

func (silent) Close() error { return nil }

func TestALongWaitPrintsOneNotice(t *testing.T) {
	for wait, want := range map[time.Duration]int{5 * time.Second: 0, time.Minute: 1} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), wait)
			defer cancel()
			var stderr bytes.Buffer
			command.Run(ctx, command.Env{
				Program: "dog", Args: []string{"vdi", "delete", "disk"}, Stdin: strings.NewReader(""), Stdout: new(bytes.Buffer), Stderr: &stderr, StderrWidth: 80,
				Dial: func(context.Context, string, auth.Credentials) (remote.Conn, error) { return silent{}, nil },
			})
			if got := strings.Count(stderr.String(), "'dog cluster health' says how the cluster is"); got != want {
				t.Errorf("after %v it was told %d times, want %d:\n%s", wait, got, want, &stderr)
			}
		})
	}
}

// interruptedAfter runs dog, interrupts it after a while, and returns how long it went on.
func interruptedAfter(t *testing.T, c *cluster, wait time.Duration, stdin string, args ...string) (result, time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), wait)
	defer cancel()
	var stdout, stderr bytes.Buffer
	started := time.Now()
	status := command.Run(ctx, command.Env{
		Program: "dog", Args: args, Stdin: strings.NewReader(stdin), Stdout: &stdout, Stderr: &stderr, Dial: c.dial,
	})
	return result{stdout.String(), stderr.String(), status}, time.Since(started) - wait
}

// TestAnInterruptEndsWhatTheClusterDoesNotAnswer interrupts commands that are not to be left
// half done, in a cluster that answers after an hour.
func TestAnInterruptEndsWhatTheClusterDoesNotAnswer(t *testing.T) {
	for _, test := range []struct {
		op   proto.Opcode
		args []string
	}{
		{proto.OpCreateAndWriteObj, []string{"vdi", "write", "disk"}},
		{proto.OpSnapshotVDI, []string{"vdi", "snapshot", "disk"}},
		{proto.OpSnapshotVDI, []string{"vdi", "rollback", "-f", "-s", "1", "disk"}},
		{proto.OpCreateAndWriteObj, []string{"vdi", "create", "-P", "other", "8M"}},
	} {
		t.Run(strings.Join(test.args[:2], " "), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c := formatted(t, 3, 2, 0)
				mustRun(t, c, "", "vdi", "create", "disk", "8M")
				mustRun(t, c, "", "vdi", "snapshot", "disk")
				c.delay(test.op, time.Hour)
				r, more := interruptedAfter(t, c, time.Second, "data", test.args...)
				if r.status != cli.ExitSystem || more > 10*time.Second || !strings.Contains(r.stderr, "may have done what it was asked last") {
					t.Errorf("%v after the interrupt: %+v", more, r)
				}
			})
		})
	}
}

// TestAnInterruptedPreallocationLosesNoObject interrupts dog while it makes many objects slowly.
func TestAnInterruptedPreallocationLosesNoObject(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		c.delay(proto.OpCreateAndWriteObj, 500*time.Millisecond)
		r, more := interruptedAfter(t, c, 3*time.Second, "", "vdi", "create", "-P", "disk", "200M")
		if r.status != cli.ExitSystem || more > 5*time.Second || !strings.HasPrefix(r.stderr, "Interrupted\n") {
			t.Errorf("%v after the interrupt: %+v", more, r)
		}
		made := 0
		for _, op := range c.takeRequests() {
			if op == proto.OpCreateAndWriteObj.String() {
				made++
			}
		}
		entered := strings.Count(mustRun(t, c, "", "vdi", "object", "map", "disk"), "\n") - 1
		if made == 0 || made != entered {
			t.Errorf("%d objects were made, %d are in the map", made, entered)
		}
	})
}
