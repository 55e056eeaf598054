// Package vdi enforces the rules of VDIs on a node: for object I/O, for maps, and for the
// references to shared objects.
//
// Client requests enter the chain at the Guard. It takes an object's policy, size and
// write protection from the table of VDIs, never from the client. Most requests pass
// unchanged, but writes to an inode do not. The Guard merges a header with the stored
// one, so that a stale copy undoes nothing. It also releases the objects that a write
// drops from the map.
//
// The package also has the arithmetic of references for package plans: MapCopy and Deletion. The
// tests here cover both packages, because the Guard is the client that shows what a plan has done.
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
// # Deletions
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
