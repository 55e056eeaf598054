package store

import (
	"errors"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/store/vfs/vfstest"
)

func TestAWriteTakesTheTablesLockAtMostTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := Open("", Config{FS: vfstest.NewMemory(1 << 40), SegmentSize: 256 << 10})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close(true)
		// locks returns how often the lock was taken when the change is over.
		locks := func(c Commit, err error) uint64 {
			if err := errors.Join(err, c.Wait(t.Context())); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			return s.table.mu.locks
		}
		const whole, strip, size = 1, 2, 1 << 20
		locks(s.Write(whole, size, 1, &sheep.Write{Create: true}))
		before := locks(s.CreateStrip(strip, size, 1, sheep.StripLabel{}, &sheep.Write{}))
		for i, durable := range []bool{false, true} {
			w := &sheep.Write{Data: make([]byte, 4096), Durable: durable}
			written := locks(s.Write(whole, size, 1, w))
			staged := locks(s.Stage(strip, 1, sheep.StripVersion{Seq: uint32(i + 1)}, w, false))
			if written-before > 2 || staged-written > 2 {
				t.Errorf("durable %t: Write took the lock %d times, Stage %d times", durable, written-before, staged-written)
			}
			before = staged
		}
	})
}
