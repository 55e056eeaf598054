// Package blockdev makes a block device of the objects of a VDI.
//
// A Disk splits a request into pieces of one object each, and finds their objects in
// the map of the inode. It creates an object at its first write, copies an object that
// it shares with a snapshot, and releases an object that is zeroed as a whole. NBD,
// sheepfs and dog use it. Native clients such as QEMU do all this themselves.
//
// The requests of a Disk go to a Host: the request path of this node, or a connection
// to a sheep. A Disk never answers from a cached map that the Host cannot prove current.
//
// Shared gives all users of a disk in one process the same Disk, and holds the VDI lock
// from the first writer to the last.
package blockdev
