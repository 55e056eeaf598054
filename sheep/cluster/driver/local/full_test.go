package local

import (
	"context"
	"testing"
	"time"

	"sheepdog/sheep/cluster"
	"sheepdog/tests/lib/powerfs"
)

// A bulky machine has a state that needs much room.
type bulky struct{ *spyMachine }

func (bulky) Snapshot() []byte { return make([]byte, 100<<10) }

// TestFullDiskEndsNobody fills the disk with the log, which is longer by then than one
// generation is to be. Who has something to log waits for room.
func TestFullDiskEndsNobody(t *testing.T) {
	disk := powerfs.ForTest(t)
	d := New(disk.Dir()+"/cluster", Config{MaxLog: 64 << 10})
	m := bulky{&spyMachine{entries: make(chan cluster.Entry, 1000)}}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() {
		defer close(ended)
		ended <- d.Run(ctx, cluster.Self{Incarnation: 1, Hello: []byte("hello")}, m)
	}()
	t.Cleanup(func() { // nobody uses the disk when it is unmounted
		disk.SetCapacity(1 << 30)
		cancel()
		for range ended {
		}
	})
	<-m.entries // its join

	disk.SetCapacity(disk.Used() + 80<<10)
	const count = 100
	proposed := make(chan error, 1)
	go func() {
		for range count {
			if err := d.Propose(ctx, make([]byte, 1<<10)); err != nil {
				proposed <- err
				return
			}
		}
		proposed <- nil
	}()
	told := 0
	for full := false; !full; {
		select {
		case <-m.entries:
			told++
		case err := <-proposed:
			t.Fatalf("Propose returned %v after %d messages", err, told)
		case err := <-ended:
			t.Fatalf("Run returned %v after %d messages", err, told)
		case <-time.After(4 * d.cfg.Poll): // nothing comes any more
			full = true
		}
	}
	disk.SetCapacity(1 << 30)
	for ; told < count; told++ {
		select {
		case <-m.entries:
		case err := <-ended:
			t.Fatalf("Run returned %v after %d messages", err, told)
		}
	}
	if err := <-proposed; err != nil {
		t.Error(err)
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
