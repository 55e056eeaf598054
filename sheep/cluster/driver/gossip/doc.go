// Package gossip is the cluster driver for daemons on many machines. They find each other
// by gossip (hashicorp/memberlist) and order the log by Raft (hashicorp/raft). They need
// no other service.
//
// # The log
//
// Each node keeps the Raft log in its store directory. One, three or five nodes are
// voters. The others are non-voters, here called followers. The leader's autopilot
// replaces a dead voter by a living follower, and spreads the voters over the zones. The
// log carries commands: joins, leaves, messages, and the start of each leadership. A
// cluster.Sequencer turns them into entries.
//
// # Leases
//
// Gossip decides nothing: it finds addresses and names suspects for operators. The leader
// detects deaths by leases. A member asks for a renewal every Heartbeat. The leader grants
// it only after a majority of the voters has confirmed, after the request, that there is
// no newer leader. The lease counts from before the request, on a clock that runs while
// the machine sleeps.
//
// The leader expels a member that has been silent for ExpelAfter, which is longer than the
// lease. A new leader does not know the last renewals, so it counts from its election and
// adds LeaderLease. A partitioned member has therefore stopped serving before the others
// act on its death. When the partition heals, it joins as a new member.
//
// The leader does not wait for the lease of a process that has exited, if a sentinel on its
// machine says so; see Will. If that process was the leader, the voters elect another one at once.
//
// # Founding and forced recovery
//
// A node belongs to the cluster that its store directory names, or else to that of its
// seeds. A node with a key and without seeds joins its neighbours: nodes with that key that
// send beacons by multicast, or call it. A node without a key never follows a cluster that
// merely calls it. A node founds a cluster only if none of these has one. The founding is
// tentative until the cluster is in use: its nodes give it up when they meet a better one.
//
// If the majority of the voters is lost for ever, an operator may force a recovery. The
// survivor with the newest log begins a new timeline, with itself as the only voter and no
// members. A node of an older timeline waits until a majority of the new voters answers.
// It then fetches their state, sets its own log aside, and joins as a new member.
//
// # Transport
//
// One TCP and UDP port carries all traffic. With a cluster key, every stream is TLS 1.3
// with a certificate derived from the key. A second derived key seals the gossip packets.
// Package auth does both, and closes a stream when its key retires.
//
// # Parts
//
// A Driver has parts for the founding, the join, the log, the lease, the leader, the deaths and the
// timelines. Four internal packages need no Driver: fsm has the commands and their state, autopilot
// chooses the voters, disk keeps the log, and port carries the traffic.
//
// # Simulation
//
// The driver reaches sockets, files and the clock of leases only through its Config.
// Package gossiptest replaces them, so that whole clusters run under testing/synctest.
package gossip
