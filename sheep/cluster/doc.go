// Package cluster holds the state that the daemons of a cluster agree on: the members, the
// epoch and its nodes, the table of VDIs with their owners and locks, and the queue of
// plans.
//
// All of it is one replicated state machine. A Driver gives every member the same entries
// in the same order: joins, leaves and messages. A Sequencer numbers them for the driver.
// The state is a pure function of the entries, without clock, network or disk. Cluster is
// the runtime around it. It proposes messages, waits until this node has applied them, and
// publishes an immutable View.
//
// Epochs and generations only grow. At most one gateway owns a VDI. At most one plan is
// open. The log refuses an unfit node before that costs an epoch, for example a node with
// another cluster's store, another version, or an address that is in use.
//
// An entry records a decision. It never proves that a node has acted on it. So a new
// ownership is Draining until the previous owner has logged that it is done.
//
// Three things differ from C Sheepdog. When only gateways remain, they wait for a storage
// node instead of exiting. A change of a VDI's copies begins an epoch. A node that starts
// during a shutdown waits for its end.
package cluster
