package node_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/erasure"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store/vfs/vfstest"
)

// The strips that a shutdown leaves are what C Sheepdog stores. The test changes the value in them
// as C would, and loses one of them.
func TestAttributesOfACodedDiskGoToCAndBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		c, ctx := nodetest.New(t, 3), t.Context()
		c.Format(3)
		policy, body := sheep.Policy{Data: 2, Parity: 1}, proto.VDIBody{Size: 1 << 20}
		body.Copies, body.CopyPolicy = policy.Wire()
		admin := c.Machines[0].Admin()
		_, err := admin.NewVDI(ctx, "disk", body)
		must(err)
		a := proto.Attr{Value: []byte("value")}
		a.ValueLen = uint32(len(a.Value))
		copy(a.Name[:], "disk")
		copy(a.Key[:], "key")
		id, err := admin.Attr(ctx, &a, proto.FlagAttrCreate)
		must(err)
		holders := c.Holders(sheep.Ref{ID: id, Policy: policy})
		must(admin.Control().Simple(ctx, proto.OpShutdown, ""))
		for _, m := range c.Machines {
			m.Wait()
			rewriteConfig(t, m.Disk)
		}

		strip := func(i int) string { return fmt.Sprintf("obj/%v_%d", id, i) }
		must(errors.Join(holders[0].Disk.Remove(strip(0)), holders[0].Disk.Remove("obj/"+id.String())))
		codec, err := erasure.New(policy)
		must(err)
		change, strips := make([]byte, 2*sheep.StripeSize), [][]byte{make([]byte, 512), make([]byte, 512), make([]byte, 512)}
		change[proto.AttrHeaderSize] = 'v' ^ 'V'
		must(codec.Encode(strips, change))
		for i := 1; i < len(strips); i++ {
			for off, mask := range strips[i] {
				if mask != 0 {
					holders[i].Disk.Corrupt(strip(i), int64(off), mask) // the code is linear
				}
			}
		}
		for _, m := range c.Machines {
			m.Start()
		}
		c.View()
		time.Sleep(time.Minute)
		c.Until("the attribute", func(ctx context.Context) error {
			admin := c.Machines[1].Admin()
			id, err := admin.Attr(ctx, &a, 0)
			if err != nil {
				return err
			}
			if value, err := admin.AttrValue(ctx, id); err != nil || !bytes.Equal(value, []byte("Value")) {
				return fmt.Errorf("it is %q, %v", value, err)
			}
			return nil
		})
		if slices.ContainsFunc(c.Machines, func(m *nodetest.Machine) bool { return len(m.Store().CodedAttrs()) > 0 }) {
			t.Error("strips are left")
		}
	})
}

// rewriteConfig replaces the config file by one with the same content, as a start of C does.
func rewriteConfig(t *testing.T, disk *vfstest.Memory) {
	old, err := disk.Open("config", 0)
	if err != nil {
		t.Fatal(err)
	}
	size, _ := old.Size()
	b := make([]byte, size)
	_, err = old.ReadAt(b, 0)
	err = errors.Join(err, old.Close(), disk.Remove("config"))
	f, openErr := disk.Open("config", os.O_CREATE)
	if err = errors.Join(err, openErr); err == nil {
		_, err = f.WriteAt(b, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
}
