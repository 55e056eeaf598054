package blockdev_test

import (
	"context"
	"strings"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/volume/blockdev"
)

// A recorder is a Session that records its calls and the flushes of its Disk.
type recorder struct {
	blockdev.Host
	calls []string
	fail  string // the call that fails
}

func (r *recorder) call(name string) error {
	if r.calls = append(r.calls, name); name == r.fail {
		return errCrash
	}
	return nil
}

func (r *recorder) Open(ctx context.Context) (*blockdev.Disk, error) {
	if err := r.call("open"); err != nil {
		return nil, err
	}
	return blockdev.Open(ctx, r, "test", "", 0, blockdev.Config{})
}

func (r *recorder) Lock(context.Context) error                { return r.call("lock") }
func (r *recorder) Unlock(context.Context, sheep.VDIID) error { return r.call("unlock") }
func (r *recorder) Flush(context.Context, sheep.VDIID) error  { return r.call("flush") }
func TestShared(t *testing.T) {
	for _, test := range []struct{ name, script, fail, want string }{
		{"readers take no lock", "reader reader close close", "", "open"},
		{"the last user closes the disk", "reader close reader", "", "open open"},
		{"one writer keeps the lock", "writer writer close", "", "lock open"},
		{"the last writer unlocks", "writer writer close close", "", "lock open flush unlock"},
		{"a reader outlasts writers", "reader writer close writer", "", "open lock flush unlock lock"},
		{"a refused writer counts for nothing", "reader writer close reader", "lock", "open lock error open"},
		{"a failed open unlocks", "writer", "open", "lock open unlock error"},
		{"a failed flush unlocks", "writer close", "flush", "lock open flush unlock error"},
		{"a replaced disk is not shared", "reader replace reader", "", "open open"},
		{"the end unlocks once and refuses users", "writer end close reader", "", "lock open flush unlock error"},
	} {
		t.Run(test.name, func(t *testing.T) {
			g := newCluster(t, 1).gateways[0]
			g.create("test", mib)
			r := &recorder{Host: g.local, fail: test.fail}
			r.play(g, test.script)
			if got := strings.Join(r.calls, " "); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

// play runs a script. Each writer writes once, and "close" closes the newest handle.
func (r *recorder) play(g *gateway, script string) {
	var shared blockdev.Shared[string, *recorder]
	var open []*blockdev.Handle[*recorder]
	ctx := g.t.Context()
	for step := range strings.FieldsSeq(script) {
		var err error
		switch last := len(open) - 1; step {
		case "reader", "writer":
			var h *blockdev.Handle[*recorder]
			if h, err = shared.Open(ctx, "test", r, blockdev.User{Writes: step == "writer"}); err != nil {
				break
			}
			if open = append(open, h); step == "writer" {
				g.try(h.WriteAt(ctx, []byte{1}, 0, false))
			}
		case "close":
			err, open = open[last].Close(ctx), open[:last]
		case "replace":
			g.delete("test", "")
			g.create("test", mib)
		case "end":
			err = shared.Close(ctx)
		}
		if err != nil {
			r.calls = append(r.calls, "error")
		}
	}
}
