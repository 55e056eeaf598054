// Program creates, writes, snapshots, clones and deletes a volume. Its argument is the address
// of a node. It imports only the public packages, and a test builds it in another module.
package main

import (
	"context"
	"fmt"
	"io"
	"os"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/client"
)

func main() {
	ctx, addr := context.Background(), os.Args[1]
	volumes := must(admin.Dial(ctx, addr, admin.Config{})).Volumes()
	cluster := must(client.Dial(ctx, addr, client.Config{}))
	defer cluster.Close()

	must(volumes.Create(ctx, admin.CreateRequest{Name: "base", Size: 1 << 30}))
	base := must(cluster.Open(ctx, "base"))
	must(base.WriteAt([]byte("hello"), 0))
	must(0, base.Close())
	must(volumes.Snapshot(ctx, admin.SnapshotRequest{Name: "base", Tag: "v1"}))
	must(volumes.Clone(ctx, admin.CloneRequest{Source: admin.Ref{Name: "base", Tag: "v1"}, Name: "copy"}))
	clone := must(cluster.OpenReadOnly(ctx, "copy"))
	fmt.Printf("%s\n", must(io.ReadAll(io.NewSectionReader(clone, 0, 5))))

	for _, ref := range []admin.Ref{{Name: "copy"}, {Name: "base", Tag: "v1"}, {Name: "base"}} {
		must(volumes.Delete(ctx, admin.DeleteRequest{Ref: ref}))
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
