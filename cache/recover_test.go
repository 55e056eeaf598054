package cache_test

import (
	"bytes"
	"strings"
	"syscall"
	"testing"

	"sheepdog/sheep"
)

// A power cut brings back the files that the cache has removed without a sync.
func TestWritesThatAResumeHasDroppedNeverReturn(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.write(0, 1)
		r.kill()
		disk := r.disk.Kill()
		r.next.Fail = func(string, sheep.ObjectID) error { return sheep.ErrNoSpace }
		r.start(disk)
		r.next.Fail = nil
		check(t, r.Write(t.Context(), ref(0), &sheep.Write{Data: bytes.Repeat([]byte{2}, block), Durable: true}))
		r.kill()
		r.start(disk.Crash(nil))
		r.want(r.next, 0, 2)
		if !r.lost.Load() {
			t.Error("nobody hears of the dropped write")
		}
	})
}

// The disk has the first write and its checkpoint. It takes no later checkpoint, and a power
// cut loses the second write.
func TestAFlushWithoutACheckpointIsNeverUndone(t *testing.T) {
	for name, closing := range map[string]error{"the ticket closes": nil, "the ticket stays open": sheep.ErrCluster} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				r.write(0, 1)
				old := r.disk.Kill()
				r.write(0, 2)
				r.on(func(op string) error {
					switch {
					case op == "log close":
						return closing
					case strings.HasPrefix(op, "disk") && op != "disk read":
						return syscall.EIO
					}
					return nil
				})
				wantError(t, "flush", r.flush(), closing)
				wantError(t, "second flush", r.flush(), closing)
				r.kill()
				r.cfg.Boot = "2"
				if r.start(old); closing == nil {
					r.want(r.next, 0, 2)
				} else if !r.lost.Load() {
					t.Error("nobody hears that the unflushed write is undone")
				}
			})
		})
	}
}
