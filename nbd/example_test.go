package nbd_test

import (
	"context"
	"fmt"
	"log"
	"net"

	"sheepdog/nbd"
	"sheepdog/tests/lib/nbdclient"
)

// A server offers any implementation of Exports, here one disk in memory.
func ExampleServer() {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	server := nbd.NewServer(exports{"Alice": newMemory(1 << 20)}, nbd.Config{})
	ctx, stop := context.WithCancel(context.Background())
	served := make(chan error)
	go func() { served <- server.Serve(ctx, l) }()

	disk, err := nbdclient.Dial(ctx, l.Addr().String(), "Alice")
	if err != nil {
		log.Fatal(err)
	}
	defer disk.Close()
	fmt.Println("size:", disk.Size())
	fmt.Println("write:", disk.WriteAt(ctx, []byte("hello"), 0))

	stop() // Serve flushes every device before it returns
	fmt.Println("serve:", <-served)
	// Output:
	// size: 1048576
	// write: <nil>
	// serve: <nil>
}
