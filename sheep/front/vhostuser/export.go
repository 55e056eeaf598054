package vhostuser

import (
	"context"

	"sheepdog/sheep/base/block"
)

// An Export is the disk behind one socket. It must be safe for concurrent use.
type Export interface {
	// Name returns the disk's name. A guest sees its first 20 bytes as the serial number.
	Name() string

	// Size returns the present size in bytes. It opens nothing and locks nothing.
	Size(ctx context.Context) (uint64, error)

	// Open opens the disk for a guest that has started a queue. After an error the server
	// tries again, and the guest's requests wait. ctx is for the opening only.
	Open(ctx context.Context, client block.Client) (block.Device, error)
}
