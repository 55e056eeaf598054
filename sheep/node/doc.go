// Package node assembles one member of a cluster from its parts and runs it.
//
// Run opens the store, builds the request chain from the sockets to the disk, joins
// the cluster and serves. The package decides the two orders on which the parts rely:
// Installer says how a new epoch is installed, and run.go says how a node stops.
//
// A node reads no flags and handles no signals. Its disk, its network and its cluster
// driver come from the Config, so package nodetest can run many nodes in one process.
package node
