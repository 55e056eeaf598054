package blockdev_test

import (
	"context"
	"fmt"
	"log"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/sheeptest"
	"sheepdog/sheep/volume/blockdev"
)

// A memoryHost has one VDI. A program would use client.NewObjects instead.
type memoryHost struct {
	*sheeptest.Memory
	vdi sheep.VDI
}

func (h memoryHost) Lookup(context.Context, string, string, uint32) (sheep.VDI, error) {
	return h.vdi, nil
}

func newMemoryHost(ctx context.Context, name string, size uint64) memoryHost {
	h := memoryHost{sheeptest.NewMemory(), sheep.VDI{ID: 1, Name: name, BlockShift: 22}}
	header := proto.InodeHeader{Name: name, Size: size}
	if err := h.Write(ctx, h.vdi.Ref(sheep.InodeObject(1)), &sheep.Write{Data: header.Append(nil), Create: true}); err != nil {
		log.Fatal(err)
	}
	return h
}

// A disk is thin: a write allocates only the object that it touches.
func ExampleDisk() {
	ctx := context.Background()
	disk, err := blockdev.Open(ctx, newMemoryHost(ctx, "Alice", 64<<20), "Alice", "", 0, blockdev.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer disk.Close(ctx)

	if err := disk.WriteAt(ctx, []byte("hello"), 9<<20, true); err != nil {
		log.Fatal(err)
	}
	err = disk.Extents(ctx, 0, disk.Size(), func(length uint64, e blockdev.Extent) bool {
		fmt.Println(length>>20, "MiB", e)
		return true
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// 8 MiB hole
	// 4 MiB data
	// 52 MiB hole
}
