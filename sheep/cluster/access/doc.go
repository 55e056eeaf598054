// Package access holds the one rule that says who may change a volume.
// docs/concepts/attachments.md explains it, and tests/model/attachments.pml checks it.
//
// A Table has a record for each client of each volume. It is pure: the entries of the cluster log
// change it, and so it is the same on all nodes. It decides and does not act. A change that ends
// the right of a connection returns a Fence, and the caller lets the volume's owner drain.
//
// A client's record moves between these states:
//
//	           claim               its connections break
//	(ended) ─────────► attached ◄─────────────────────────► away
//	   ▲ ▲                │ │         it is back              │
//	   │ └────────────────┘ │ detach                          │ detach, or another client's
//	   │  it closes,        ▼                                 │ claim after the grace time
//	   │  or is gone     blocked ◄────────────────────────────┘
//	   └────────────────────┘ an operator admits it, or it is gone
//
// A client gives up connections, and the log orders them. A connection claims the disk before
// its first change. It may change the disk only while no other group of its client's
// connections has made a claim after the connection's birth.
package access
