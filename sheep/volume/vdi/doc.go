// Package vdi enforces the rules of VDIs on a node: for object I/O, for names, and for
// the operations that create, snapshot, clone and delete disks.
//
// Client requests enter the chain at the Guard. It takes an object's policy, size and
// write protection from the table of VDIs, never from the client. Most requests pass
// unchanged, but writes to an inode do not. The Guard merges a header with the stored
// one, so that a stale copy undoes nothing. It also releases the objects that a write
// drops from the map.
//
// Operations run as plans of the cluster log, those on related disks one at a time. Each step
// may be repeated, so that another node can finish the plan of a dead one. A plan that waits
// for an absent node gives up, unless it has committed (progress.go).
//
// # References
//
// Slot i of an inode's map names the VDI that owns data object i. A snapshot or
// clone copies the map, so an object may be in many maps. Each slot has a
// reference (generation, count): how many copies away from the original map it
// is, and how often it was copied. The ledger of an object adds up what has been
// released: L starts as 1, 0, 0, …, and releasing (g, c) takes 1 from L[g] and
// adds c to L[g+1]. When all of L is 0 nobody refers to the object. Layout and
// arithmetic are those of C Sheepdog.
//
// A release is counted after the map write that it follows from is durable, and
// at most once: when a gateway dies in between, the object leaks. Before an
// object is removed the maps that could name it are read. So a miscount can keep
// an object for nothing but cannot take one away; sharing.Sweep finds the leaks.
//
// Hyper volumes share objects without counts: see treerelease.go.
//
// # Crashes
//
// A plan that was begun is run again by another node, from its start. Nodes that have started
// since may have told the cluster of its new inodes: these do not count (rewound.go).
//
// A new inode N over a base B goes through these stages; the stage is recorded
// in N while N has no name:
//
//	1 images  N is created with B's map; its references carry B's counts.
//	          Run again: from the start, B is as it was.
//	2 counts  B's counts become the images plus one. Run again: the same values.
//	3 zero    N's counts become 0. Run again: the same.
//	4 named   N has its name. Run again: recognised by the creation time, which
//	          is part of the plan.
//	5 frozen  the head that became a snapshot has its time. Then the log shows
//	          both at once to everybody.
//
// A plan that fails before stage 3 is undone. Should it fail later, references
// remain counted that nobody has, which is a leak.
//
// A deletion first takes away the name; from then on it can only go forward. It
// then goes through the map in batches: mark the references of the batch, release
// the objects, clear the batch. A mark that is found when the plan is run again
// says that the release may have been counted already, and the object's ledger is
// then computed anew from the maps of its family. A deletion that fails can be
// repeated by deleting the VDI again.
//
// The deletion of a large VDI ends when the name is gone. Further plans release its
// objects in the same steps (deletelarge.go).
package vdi
