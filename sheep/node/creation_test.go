package node_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/blockdev"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/proto"
)

// TestAnObjectThatIsBeingCreatedIsNoHole holds a creation up at its holders for longer than a
// client waits. The client's next requests must come after it, through any gateway.
func TestAnObjectThatIsBeingCreatedIsNoHole(t *testing.T) {
	for next, zeroes := range map[string]uint64{"read": 0, "zero": blockSize, "discard": objectSize} {
		for gateway := range 2 {
			t.Run(fmt.Sprintf("%s through node %d", next, gateway), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := nodetest.New(t, 3)
					c.Intercept(func(_, _ netip.AddrPort, h proto.Header) error {
						if h.Op == proto.OpPeerWrite && h.DataLen == 1 {
							time.Sleep(10 * time.Second)
						}
						return nil
					})
					c.Format(3)
					_, err := c.Machines[0].Admin().NewVDI(t.Context(), "disk", proto.VDIBody{Size: 2 * objectSize})
					check(t, err)
					first, second, created := openDisk(t, c.Machines[0]), openDisk(t, c.Machines[gateway]), make(chan error, 1)
					go func() { created <- first.WriteAt(t.Context(), []byte{1}, 0, true) }()
					time.Sleep(2 * sheep.GiveUpAfter)

					check(t, second.Zero(t.Context(), 0, zeroes, blockdev.ZeroOptions{Durable: true}))
					var early, late [1]byte
					check(t, second.ReadAt(t.Context(), early[:], 0))
					check(t, <-created)
					check(t, second.ReadAt(t.Context(), late[:], 0))
					if early != late || (late[0] == 0) != (zeroes > 0) {
						t.Errorf("read %v, and %v after the creation had ended", early, late)
					}
				})
			})
		}
	}
}

// A gateway reads the map before it changes an object, and its link to the owner stalls there. The
// client has gone on through the owner, and the gateway has not heard of that.
func TestAChangeThatHasWaitedForTheMapIsLate(t *testing.T) {
	for name, change := range map[string]func(context.Context, *blockdev.Disk) error{
		"write": func(ctx context.Context, d *blockdev.Disk) error { return d.WriteAt(ctx, []byte{1}, 0, true) },
		"zero":  func(ctx context.Context, d *blockdev.Disk) error { return d.Zero(ctx, 0, 1, blockdev.ZeroOptions{}) },
		"discard": func(ctx context.Context, d *blockdev.Disk) error {
			return d.Zero(ctx, 0, objectSize, blockdev.ZeroOptions{})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.New(t, 3, nodetest.GatewayAt(2))
				c.Format(2)
				createDisk(t, c, "disk")
				owner, other := c.Machines[0], c.Machines[2]
				first, second := openDisk(t, other), openDisk(t, owner)
				check(t, second.WriteAt(t.Context(), []byte{1}, 0, true))
				c.Stall(other, owner, 3*sheep.GiveUpAfter)
				late := make(chan error, 1)
				go func() { late <- change(t.Context(), first) }()
				time.Sleep(2 * sheep.GiveUpAfter)

				check(t, second.WriteAt(t.Context(), []byte{2}, 0, true))
				err := <-late
				var got [1]byte
				check(t, second.ReadAt(t.Context(), got[:], 0))
				if got[0] != 2 || !errors.Is(err, sheep.ErrOvertaken) {
					t.Errorf("read version %d after version 2; the late change ended with %v", got[0], err)
				}
			})
		})
	}
}

// A gateway is cut off with a write. Its client goes on through another one, and then a
// snapshot gives the disk a head that nobody has written yet.
func TestASnapshotHidesNoNewerWrite(t *testing.T) {
	for name, tt := range map[string]struct {
		writer int  // the node through which version 2 is written meanwhile
		reader bool // it only reads
		owns   bool // it keeps writing another object of the new head
		want   error
	}{
		"the late gateway owns the new head": {want: sheep.ErrOvertaken},
		"the former owner owns the new head": {owns: true, want: sheep.ErrOvertaken},
		"a third gateway owns the new head":  {writer: 1, owns: true, want: sheep.ErrOvertaken},
		"the other client only reads":        {reader: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.New(t, 3, nodetest.GatewayAt(2))
				c.Format(2)
				id := createDisk(t, c, "disk")
				first, second := openDisk(t, c.Machines[2]), openDisk(t, c.Machines[tt.writer])
				for _, m := range c.Machines[:2] {
					c.Stall(c.Machines[2], m, 8*sheep.GiveUpAfter)
				}
				late := make(chan error, 1)
				go func() { late <- first.WriteAt(t.Context(), []byte{1}, 0, true) }()
				time.Sleep(2 * sheep.GiveUpAfter)

				var got [1]byte
				if tt.reader {
					check(t, second.ReadAt(t.Context(), got[:], 0))
				} else {
					check(t, second.WriteAt(t.Context(), []byte{2}, 0, true))
				}
				_, err := c.Machines[0].Admin().NewVDI(t.Context(), "disk", proto.VDIBody{Size: objects * objectSize, Base: id, SnapID: 1})
				check(t, err)
				for tt.owns && len(late) == 0 {
					check(t, second.WriteAt(t.Context(), []byte{2}, objectSize, true))
					time.Sleep(sheep.GiveUpAfter / 2)
				}
				err = <-late
				check(t, second.ReadAt(t.Context(), got[:], 0))
				if !errors.Is(err, tt.want) || (got[0] == 1) != (tt.want == nil) {
					t.Errorf("read version %d; the late write ended with %v, want %v", got[0], err, tt.want)
				}
			})
		})
	}
}

// A monitor that lists the disks through another node must not end a guest's connection.
func TestAListingOvertakesNoDiscard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3, nodetest.GatewayAt(2))
		c.Format(2)
		id := createDisk(t, c, "disk")
		owner, other := c.Machines[0], c.Machines[2]
		d := openDisk(t, other)
		c.Stall(other, owner, 3*sheep.GiveUpAfter)
		discarded := make(chan error, 1)
		go func() { discarded <- d.Zero(t.Context(), 0, objectSize, blockdev.ZeroOptions{}) }()
		time.Sleep(2 * sheep.GiveUpAfter)
		_, err := owner.Admin().Header(t.Context(), id)
		check(t, err)
		check(t, <-discarded)
	})
}

// A trim ends with a look at the rest of its object. That is no new request of its client, and
// must not end the connection of another one.
func TestTheEndOfASlowTrimOvertakesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3, nodetest.GatewayAt(1), nodetest.GatewayAt(2))
		c.Format(1)
		createDisk(t, c, "disk")
		owner, trimmer, writer := c.Machines[0], openDisk(t, c.Machines[1]), openDisk(t, c.Machines[2])
		c.Stall(c.Machines[1], owner, 3*sheep.GiveUpAfter/2)
		c.Stall(c.Machines[2], owner, 19*sheep.GiveUpAfter/10)
		written := make(chan error, 1)
		go func() { written <- writer.WriteAt(t.Context(), []byte{1}, blockSize, true) }()
		check(t, trimmer.Zero(t.Context(), 0, 1, blockdev.ZeroOptions{Reclaim: true}))
		check(t, <-written)
	})
}

func openDisk(t *testing.T, m *nodetest.Machine) *blockdev.Disk {
	t.Helper()
	d, err := blockdev.Open(t.Context(), m.Host(), "disk", "", 0, blockdev.Config{Caller: new(sheep.NewCaller(sheep.Client{}))})
	check(t, err)
	return d
}
