// Package cluster holds the state that the daemons of a cluster agree on: the members, the
// epoch and its nodes, the table of VDIs with their owners and locks, and the queue of
// plans.
//
// All of it is one replicated state machine, the package internal/state. A Driver gives every
// member the same entries in the same order: joins, leaves and messages. A Sequencer numbers them
// for the driver. Cluster is the runtime around the state. It proposes messages, waits until this
// node has applied them, and publishes an immutable View.
//
// Epochs and generations only grow. At most one gateway owns a VDI. Related plans run one
// at a time. The log refuses an unfit node before that costs an epoch, for example a node with
// another cluster's store, another version, or an address that is in use.
//
// Three things differ from C Sheepdog. When only gateways remain, they wait for a storage
// node instead of exiting. A change of a VDI's copies begins an epoch. A node that starts
// during a shutdown waits for its end.
package cluster
