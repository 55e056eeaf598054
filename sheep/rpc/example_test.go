package rpc_test

import (
	"context"
	"fmt"
	"log"

	"sheepdog/sheep/rpc"
)

// A program looks a disk up over one connection.
func Example() {
	ctx := context.Background()
	conn, err := rpc.Dial(ctx, "127.0.0.1:7000")
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()

	v, err := rpc.NewObjects(conn).Lookup(ctx, "Alice", "", 0)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(v.ID, v.Policy)
}
