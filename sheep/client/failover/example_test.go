package failover_test

import (
	"context"
	"errors"
	"log"

	"sheepdog/sheep/client/failover"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/volume/blockdev"
)

// A writer that sends its requests through a Lock survives the death of its sheep.
func ExampleLock() {
	ctx := context.Background()
	cluster := failover.New("127.0.0.1:7000", failover.Config{})
	defer cluster.Close()

	lock, err := cluster.Lock(ctx, "Alice")
	if err != nil {
		log.Fatal(err)
	}
	disk, err := blockdev.Open(ctx, rpc.NewObjects(lock), "Alice", "", 0, blockdev.Config{})
	if err != nil {
		log.Fatal(err)
	}
	if err := disk.WriteAt(ctx, []byte("hello"), 0, false); err != nil {
		log.Fatal(err)
	}
	// Close flushes. Until then the Failover can replay the write at another sheep.
	if err := errors.Join(disk.Close(ctx), lock.Release(ctx, disk.VDI().ID)); err != nil {
		log.Fatal(err)
	}
}
