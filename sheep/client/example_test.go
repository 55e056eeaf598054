package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"sheepdog/sheep/client"
	"sheepdog/sheep/volume/blockdev"
)

// A program looks a disk up over one connection.
func Example() {
	ctx := context.Background()
	conn, err := client.Dial(ctx, "127.0.0.1:7000")
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()

	v, err := client.NewObjects(conn).Lookup(ctx, "Alice", "", 0)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(v.ID, v.Policy)
}

// A writer that sends its requests through a Lock survives the death of its sheep.
func ExampleFailover() {
	ctx := context.Background()
	cluster := client.NewFailover("127.0.0.1:7000", client.FailoverConfig{})
	defer cluster.Close()

	lock, err := cluster.Lock(ctx, "Alice")
	if err != nil {
		log.Fatal(err)
	}
	disk, err := blockdev.Open(ctx, client.NewObjects(lock), "Alice", "", 0, blockdev.Config{})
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
