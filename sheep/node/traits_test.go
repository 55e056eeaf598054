package node_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
)

// A classed cluster has three zones. Machines 0 to 2 detect SSDs, and 3 to 5 hard drives.
type classed struct {
	*nodetest.Cluster
	t    *testing.T
	data []byte // of each volume
}

const classedObjects = 4

func withClasses(t *testing.T, test func(*testing.T, classed)) {
	synctest.Test(t, func(t *testing.T) {
		c := classed{t: t, data: make([]byte, classedObjects<<20)}
		for i := 0; i < len(c.data); i += 1 << 20 {
			copy(c.data[i:], fmt.Sprint("object ", i))
		}
		c.Cluster = nodetest.New(t, 6, func(cfg *node.Config) {
			class := []sheep.Class{sheep.SSD, sheep.HDD}[cfg.Zone/3]
			cfg.Traits.Name, cfg.Traits.Detect = fmt.Sprint("n", cfg.Zone), func(string) sheep.Class { return class }
			cfg.Zone %= 3
			cfg.Traits.ZoneName = fmt.Sprint("rack", cfg.Zone)
		})
		c.Format(3)
		test(t, c)
	})
}

func (c classed) create(name string, class sheep.Class, p sheep.Policy) {
	c.t.Helper()
	volumes := c.Client().Volumes()
	_, err := volumes.Create(c.t.Context(), admin.CreateRequest{Name: name, Size: 2 * uint64(len(c.data)), Class: class, Redundancy: p})
	check(c.t, err)
	_, err = volumes.Write(c.t.Context(), admin.WriteRequest{Name: name}, bytes.NewReader(c.data))
	check(c.t, err)
}

func (c classed) move(name string, to sheep.Class) {
	c.t.Helper()
	conversion, err := c.Client().Volumes().PrepareMove(c.t.Context(), name, to, false)
	check(c.t, err)
	_, err = conversion.Run(c.t.Context(), nil)
	check(c.t, err)
}

// wantData checks the content of a volume.
func (c classed) wantData(name string) {
	c.t.Helper()
	var got bytes.Buffer
	_, err := c.Client().Volumes().Read(c.t.Context(), admin.ReadRequest{Ref: admin.Ref{Name: name}, Length: new(uint64(len(c.data)))}, &got)
	if check(c.t, err); !bytes.Equal(got.Bytes(), c.data) {
		c.t.Errorf("%s has other data", name)
	}
}

// wantCopies waits until the running stores have so many copies of each data object, and no others.
func (c classed) wantCopies(onSSD, onHDD int) {
	c.t.Helper()
	c.AwaitRecovery()
	c.Until("the copies to be in their places", func(context.Context) error {
		var got [2]int
		for _, m := range c.Running() {
			ids, err := m.Store().IDs(0)
			check(c.t, err)
			got[slices.Index(c.Machines, m)/3] += len(slices.DeleteFunc(ids, func(id sheep.ObjectID) bool { return id.Kind() != sheep.KindData }))
		}
		if want := [2]int{onSSD * classedObjects, onHDD * classedObjects}; got != want {
			return fmt.Errorf("SSDs and hard drives have %v copies, want %v", got, want)
		}
		return nil
	})
}

func (c classed) wantHealth(texts ...string) {
	c.t.Helper()
	c.Until("health to say "+texts[0], func(ctx context.Context) error {
		h := c.Client().Cluster().Health(ctx)
		all := strings.Join(append(h.Reasons, h.Remarks...), "\n")
		if slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(all, text) }) {
			return fmt.Errorf("it says:\n%s", all)
		}
		return nil
	})
}

// restart leaves the cluster nothing but its stores.
func (c classed) restart() {
	c.PowerCut(rand.New(rand.NewPCG(1, 2)))
	c.LoseLog()
	for _, m := range c.Machines {
		m.Start()
	}
	c.AwaitRecovery()
}

func TestAVolumeKeepsItsClassThroughFailuresAndRestarts(t *testing.T) {
	for _, policy := range []sheep.Policy{sheep.Replicated(3), {Data: 2, Parity: 1}} {
		t.Run(policy.String(), func(t *testing.T) {
			withClasses(t, func(t *testing.T, c classed) {
				c.create("a", sheep.SSD, policy)
				c.wantCopies(3, 0)

				c.Machines[1].Crash()
				c.wantHealth("volumes want the class ssd in 3 zones, and it is in 2", "node n1 (127.0.0.1:7001) is gone", "class hdd: ", " on ssd")
				c.wantCopies(2, 1)
				c.wantData("a")
				c.Machines[1].Start()
				c.wantCopies(3, 0)

				_, err := c.Client().Volumes().Rename(t.Context(), "a", "b")
				check(t, err)
				epoch := c.View().Epoch
				c.Machines[0].Config.Traits.Detect = func(string) sheep.Class { return sheep.HDD }
				c.restart()
				if got := c.View().Epoch; got != epoch {
					t.Errorf("the restart has begun epoch %d, want %d", got, epoch)
				}
				c.wantData("b")
				c.wantCopies(3, 0)
				c.wantHealth("node n0 (127.0.0.1:7000) has the class ssd, and its drive")

				c.move("b", sheep.HDD)
				c.wantData("b")
				c.wantCopies(0, 3)
			})
		})
	}
}

func TestNodesHaveNoClassUntilAVolumeAsksForOne(t *testing.T) {
	withClasses(t, func(t *testing.T, c classed) {
		c.create("a", "", sheep.Policy{})
		_, err := c.Client().Volumes().Create(t.Context(), admin.CreateRequest{Name: "b", Size: 1 << 20, Class: "tape"})
		if admin.CodeOf(err) != admin.Invalid || !strings.Contains(err.Error(), "they have: hdd, ssd") {
			t.Errorf("a class that no node has: got %v", err)
		}
		if v := c.View(); v.Epoch != 1 || v.Ring.Classed() {
			t.Errorf("epoch %d has the nodes %+v", v.Epoch, v.Nodes)
		}

		c.Machines[2].Stop()
		c.move("a", sheep.SSD)
		c.Machines[2].Start()
		c.wantCopies(3, 0)

		c.Machines[2].Stop()
		c.Machines[2].Config.Traits.Class = new(sheep.Class)
		c.Machines[2].Start()
		c.wantHealth("volumes want the class ssd in 3 zones, and it is in 2")
		c.AwaitRecovery()
		c.wantData("a")
	})
}

func TestAFullClassKeepsItsWeights(t *testing.T) {
	withClasses(t, func(t *testing.T, c classed) {
		c.create("a", sheep.SSD, sheep.Policy{})
		c.create("b", sheep.HDD, sheep.Policy{})
		epoch := c.View().Epoch
		for _, m := range c.Machines[:3] {
			m.Disk.SetFree(0)
		}
		time.Sleep(time.Minute) // the store measures its drive now and then
		volumes := c.Client().Volumes()
		_, err := volumes.Write(t.Context(), admin.WriteRequest{Name: "a", Offset: uint64(len(c.data))}, bytes.NewReader(c.data))
		if admin.CodeOf(err) != admin.NoSpace || c.View().Epoch != epoch {
			t.Errorf("a write to the full class: got %v in epoch %d, want no space in epoch %d", err, c.View().Epoch, epoch)
		}
		if _, err := volumes.PrepareMove(t.Context(), "b", sheep.SSD, false); admin.CodeOf(err) != admin.NoSpace {
			t.Errorf("a move to the full class: got %v, want no space", err)
		}
		c.wantData("a")
	})
}

// A restore of a cluster uploads the objects first, and then an inode that may name any class.
func TestAnUploadedInodeCannotMisplaceData(t *testing.T) {
	withClasses(t, func(t *testing.T, c classed) {
		entry := c.Machines[0].Admin()
		h := proto.InodeHeader{Name: "loaded", VDI: 7, SnapID: 1, Size: 1 << 20, Copies: 3, BlockShift: 20}
		h.SetClass(sheep.SSD)
		check(t, entry.AddVDI(t.Context(), &h))
		check(t, entry.Create(t.Context(), sheep.InodeObject(h.VDI), 0, h.Append(nil), 0, 0))
		stored, err := entry.Header(t.Context(), h.VDI)
		if check(t, err); stored.Class() != "" {
			t.Errorf("the inode has the class %v", stored.Class())
		}
	})
}

func TestDataOfAnUnknownVolumeIsNoSurplus(t *testing.T) {
	withClasses(t, func(t *testing.T, c classed) {
		c.create("a", sheep.SSD, sheep.Policy{})
		id := sheep.DataObject(7, 0)
		holders := c.Holders(sheep.Ref{ID: id, Policy: sheep.Replicated(3)})
		other := c.Machines[slices.IndexFunc(c.Machines, func(m *nodetest.Machine) bool { return !slices.Contains(holders, m) })]
		other.WriteCopy(id, 1, sheep.Write{Create: true, Data: []byte("last copy")})
		c.AwaitRecovery()
		holders[0].Stop()
		holders[0].Start()
		c.AwaitRecovery()
		time.Sleep(10 * time.Second) // nodes purge when the cluster has healed
		if other.ReadCopy(id) == nil {
			t.Error("the copy is gone")
		}
	})
}

func TestNamesAndTheForecastReachTheOperator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := classed{t: t, Cluster: nodetest.New(t, 2, func(cfg *node.Config) {
			cfg.Traits.Name, cfg.Traits.ZoneName = fmt.Sprint("n", cfg.Zone), fmt.Sprint("rack", cfg.Zone)
		})}
		c.Format(2)
		for step := range uint64(8) {
			c.Machines[0].Disk.SetFree(1<<40 - step<<30)
			time.Sleep(10 * time.Minute)
		}
		c.wantHealth("days at today's growth")
		nodes, err := c.Client().Nodes().List(t.Context())
		if check(t, err); nodes[1].Name != "n1" || nodes[1].ZoneName != "rack1" {
			t.Errorf("got the node %#v", nodes[1])
		}

		c.PowerCut(nil)
		c.LoseLog()
		c.Machines[0].Start()
		c.wantHealth("n1 (127.0.0.1:7001) is missing")
		if addr, _ := c.Client().Nodes().Named(t.Context(), "n1"); addr != c.Machines[1].Config.Addr {
			t.Errorf("the absent node n1 is at %v", addr)
		}
	})
}

func TestARestoredVolumeHasItsClass(t *testing.T) {
	withClasses(t, func(t *testing.T, c classed) {
		ctx, client, db, archive := t.Context(), c.Client(), admin.Ref{Name: "db"}, t.TempDir()
		c.create("db", sheep.HDD, sheep.Policy{})
		_, err := client.Volumes().Delete(ctx, admin.DeleteRequest{Ref: db})
		check(t, err)
		_, err = client.Trash().Restore(ctx, admin.UndeleteRequest{Deleted: db})
		check(t, err)
		c.wantCopies(0, 3)
		_, err = client.Backups().Create(ctx, admin.BackupRequest{Archive: archive, Source: db})
		check(t, err)
		restore := admin.RestoreRequest{Archive: archive, Source: db, Name: "again"}
		_, err = client.Backups().Restore(ctx, restore)
		check(t, err)
		c.wantCopies(0, 6)
		c.wantData("again")

		plain := nodetest.New(t, 1, func(cfg *node.Config) { cfg.Traits.Detect = func(string) sheep.Class { return sheep.SSD } })
		plain.Format(1)
		if got, err := plain.Client().Backups().Restore(ctx, restore); err != nil || got.Volume.Class != "" {
			t.Errorf("a cluster without the class restores %+v, %v", got.Volume, err)
		}
	})
}
