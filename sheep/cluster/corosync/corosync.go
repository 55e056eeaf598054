// Package corosync is the cluster driver for machines that run Corosync 3. The sheep form
// a closed process group (CPG), and keep the cluster's log in their memory; see package
// broadcast.
//
// The driver uses neither Corosync's views nor its quorum service. Both report a partition
// after CPG has delivered messages that the other side never gets. Instead, sheep on more
// than half of the hosts in Corosync's nodelist must acknowledge each record.
//
// The driver needs cgo, libcpg and libcmap, so it is built only with the tag "corosync".
package corosync

import (
	"context"

	"sheepdog/sheep/cluster/broadcast"
	"sheepdog/sheep/cluster/external"
)

// groupPrefix begins the name of every group. C Sheepdog's group is "sheepdog".
const groupPrefix = "sheepdog/"

// New returns a driver for the cluster with the name, which may be empty. Its Run fails
// unless Supported is true.
func New(name string, cfg external.Config) *external.Driver {
	dial := func(context.Context) (broadcast.Bus, error) { return join(groupPrefix + name) }
	return external.New(broadcast.New(dial, cfg), cfg)
}
