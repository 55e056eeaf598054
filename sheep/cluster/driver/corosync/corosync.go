// Package corosync is the cluster driver for machines that run Corosync 3. The sheep form
// a closed process group (CPG), and keep the cluster's log in their memory; see package
// broadcast.
//
// The driver uses neither Corosync's views nor its quorum service. Both report a partition
// after CPG has delivered messages that the other side never gets. Instead, sheep on more
// than half of the hosts in Corosync's nodelist must acknowledge each record.
//
// The driver loads libcpg and libcmap at its first use. So the build needs neither cgo nor
// their headers, and a machine without Corosync does not need the libraries.
package corosync

import (
	"context"

	"sheepdog/sheep/cluster/driver/broadcast"
	"sheepdog/sheep/cluster/driver/external"
)

// groupPrefix begins the name of every group. C Sheepdog's group is "sheepdog".
const groupPrefix = "sheepdog/"

// New returns a driver for the cluster with the name, which may be empty. Its Run fails
// if the libraries are not installed.
func New(name string, cfg external.Config) *external.Driver {
	dial := func(context.Context) (broadcast.Bus, error) { return join(groupPrefix + name) }
	return external.New(broadcast.New(dial, cfg), cfg)
}

// Running reports whether Corosync runs on this machine, even if it refuses this user.
func Running() bool {
	lib, err := load()
	if err != nil {
		return false
	}
	var h handle
	r := lib.cmapInitialize(&h)
	if r == resultOK {
		lib.cmapFinalize(h)
	}
	return r == resultOK || r == resultAccess || r == resultTryAgain
}
