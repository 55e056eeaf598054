package blockdev_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"

	"sheepdog/sheep/volume/blockdev"
)

var trim = blockdev.ZeroOptions{Reclaim: true}

func TestTheLastTrimmedPieceFreesItsObject(t *testing.T) {
	c := newCluster(t, 2)
	g := c.gateways[0]
	g.create("flat", 8*mib)
	g.createHyper("hyper", 8*mib)
	for _, name := range []string{"flat", "hyper"} {
		owner, _ := g.open(name)
		other, _ := c.gateways[1].open(name)
		for _, d := range []*blockdev.Disk{owner, other} {
			g.try(owner.WriteAt(t.Context(), bytes.Repeat([]byte{1}, 4*mib), 0, false))
			order := rand.Perm(8)
			for _, i := range order {
				if c.dataObjects() != 1 {
					t.Fatalf("%s: the object has gone before piece %d of %v", name, i, order)
				}
				g.try(d.Zero(t.Context(), uint64(i)*mib/2, mib/2, trim))
			}
			if c.dataObjects() != 0 {
				t.Fatalf("%s: the object is left after the pieces %v", name, order)
			}
		}
	}
}

func TestATrimNeverUndoesAWriteBesideIt(t *testing.T) {
	c := newCluster(t, 2)
	g, ctx := c.gateways[0], t.Context()
	g.createShift("disk", mib, 20)
	trimmer, h := g.open("disk")
	h.linger()
	writer, _ := c.gateways[1].open("disk")
	for range 100 {
		g.try(trimmer.WriteAt(ctx, []byte{1}, mib/2, false))
		off, done := rand.Uint64N(mib/2), make(chan error)
		go func() { done <- writer.WriteAt(ctx, []byte{2}, off, false) }()
		g.try(errors.Join(trimmer.Zero(ctx, mib/2, 1, trim), <-done))
		want(t, trimmer, off, []byte{2})
		g.try(writer.Zero(ctx, off, 1, trim))
	}
	if n := c.dataObjects(); n != 0 {
		t.Errorf("%d objects are left", n)
	}
}
