package storm_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/rig"
)

const (
	fillShift = 20
	fillBytes = 128 << 10 // of each object: the rest is a hole
)

// TestAnEmptyNodeIsFilled replaces one of three machines by an empty one, first under
// load and then without. tests/bench -rebuild measures what that costs a client.
func TestAnEmptyNodeIsFilled(t *testing.T) {
	t.Parallel()
	objects := fillObjects(t)
	h := harness.NewHosts(t, 5, rig.GossipArgs())
	three := rig.HostsUpTo(3)
	for _, i := range three {
		h.Nodes[i].Start()
	}
	h.WaitMembers(three, three)
	h.Dog(0, nil, "cluster", "format", "-c", "3")
	h.WaitRecovered()
	h.Dog(0, nil, "cluster", "recover", "delay", "off")
	fillDisk(t, h, objects)
	clients, stop := newHostClients(t, h, rig.Seed(t), 16<<20), make(chan struct{})
	for _, cl := range clients {
		cl.Start(t.Context(), t, stop)
	}
	replace(h, 2, 3)
	more := rig.Counter(clients)
	h.Until("more writes", func(context.Context) error {
		rig.Failed(t, clients)
		return more(100)
	})
	close(stop)
	rig.Finish(t, clients)

	replace(h, 3, 4)
	h.Until("all objects", func(context.Context) error {
		if got, want := countObjects(t, h.Nodes[4].Dir), countObjects(t, h.Nodes[0].Dir); got != want || got < objects {
			return fmt.Errorf("the node has %d objects, another has %d", got, want)
		}
		return nil
	})
	h.Check(0, "bulk")
	for _, cl := range clients {
		h.Check(4, cl.Name)
	}
}

// fillObjects returns how many objects to heal: SHEEP_TEST_OBJECTS, or some that
// do not take long.
func fillObjects(t *testing.T) int {
	t.Helper()
	v := os.Getenv("SHEEP_TEST_OBJECTS")
	if v == "" {
		return 150
	}
	n, err := strconv.Atoi(v)
	if err != nil || n < 1 {
		t.Fatalf("SHEEP_TEST_OBJECTS: %q", v)
	}
	return n
}

// fillDisk makes a disk of many objects.
func fillDisk(t *testing.T, h *harness.Hosts, objects int) {
	t.Helper()
	h.Dog(0, nil, "vdi", "create", "-z", fmt.Sprint(fillShift), "bulk", fmt.Sprint(objects<<fillShift))
	const writers = 8
	var wg sync.WaitGroup
	errs := make([]error, writers)
	for w := range writers {
		wg.Go(func() {
			dev, err := native.Open(t.Context(), native.Config{Servers: socks(h, 0)[:1], WriteBack: true}, "bulk")
			for i := w; err == nil && i < objects; i += writers {
				err = dev.WriteAt(t.Context(), load.Noise(fillBytes), int64(i)<<fillShift)
			}
			if err == nil {
				err = errors.Join(dev.Flush(t.Context()), dev.Close())
			}
			errs[w] = err
		})
	}
	begin := time.Now()
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d objects made in %v", objects, time.Since(begin).Round(time.Millisecond))
}

// replace kills a sheep and starts another one, and waits until that has taken its place.
func replace(h *harness.Hosts, old, by int) {
	h.Nodes[old].Kill()
	h.Nodes[by].Start()
	h.WaitRecovered()
}

func countObjects(t *testing.T, dir string) int {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, "obj", "????????????????"))
	if err != nil {
		t.Fatal(err)
	}
	return len(names)
}
