// Package plans creates, snapshots, clones, labels, renames and deletes volumes, and looks them up.
//
// Operations run as plans of the cluster log, those on related volumes one at a time. Each step
// may be repeated, so that another node can finish the plan of a dead one. A plan that waits
// for an absent node gives up, unless it has committed (progress.go).
//
// This package decides on names, numbers and the order of the steps. Package vdi changes the maps
// and their references, and has the tests of both.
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
package plans
