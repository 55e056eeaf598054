package failover_test

import (
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/client/failover"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// A head that lacks an object has lost it. A deleted snapshot has released it.
func TestAMissingObjectIsALossOnlyInAHead(t *testing.T) {
	for name, c := range map[string]struct {
		write, inode proto.Result
		snapTime     byte
		lost         bool
	}{
		"a head":                      {proto.ResultNoObject, proto.ResultSuccess, 0, true},
		"a deleted snapshot":          {proto.ResultReadOnly, proto.ResultSuccess, 1, false},
		"a snapshot without an inode": {proto.ResultNoObject, proto.ResultNoObject, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newHerd(t)
				o := f.writer(f.failover(failover.Config{}))
				put(t, o, 1, 0, "one")
				f.mu.Lock()
				f.apply(deferredWrite{sheep.InodeObject(herdVDI), inode.SnapTimeField, []byte{c.snapTime}})
				f.mu.Unlock()
				f.setGate(func(_ string, h proto.Header) (proto.Result, bool) {
					switch {
					case h.Op == proto.OpWriteObj:
						return c.write, true
					case h.Op != proto.OpReadObj:
						return proto.ResultSuccess, true
					case proto.DecodeObjectBody(h.Body).ID.Kind() == sheep.KindInode:
						return c.inode, true
					}
					return proto.ResultNoObject, true
				})
				if f.kill(oneAddr); c.lost {
					lostOnce(t, o)
				} else if err := o.Flush(t.Context(), herdVDI); err != nil {
					t.Errorf("a flush says that something is lost: %v", err)
				}
			})
		})
	}
}

// A move leaves the write where it is. A kill takes it.
func TestAReplayThatFindsNoSpaceIsALossOnlyIfTheWriteIsGone(t *testing.T) {
	for name, killed := range map[string]bool{"a move": false, "a kill": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newHerd(t)
				client := f.failover(failover.Config{})
				o := f.writer(client)
				put(t, o, 1, 0, "one")
				f.setGate(func(_ string, h proto.Header) (proto.Result, bool) {
					if h.Op == proto.OpWriteObj {
						return proto.ResultNoSpace, true
					}
					return proto.ResultSuccess, true
				})
				if killed {
					f.kill(oneAddr)
					lostOnce(t, o)
					return
				}
				f.mu.Lock()
				f.apply(deferredWrite{data(1).ID, 0, []byte("one")})
				f.mu.Unlock()
				client.Move(anotherAddr)
				synctest.Wait()
				if err := o.Flush(t.Context(), herdVDI); err != nil {
					t.Errorf("a flush says that something is lost: %v", err)
				}
			})
		})
	}
}
