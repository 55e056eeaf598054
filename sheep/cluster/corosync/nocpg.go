//go:build !corosync

package corosync

import (
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/broadcast"
)

// Supported says whether this program was built with the driver.
const Supported = false

func join(string) (broadcast.Bus, error) {
	return nil, fmt.Errorf("%w: this program was built without the tag corosync", sheep.ErrInvalid)
}
