// Package sheepfs shows a cluster as a tree of files. Programs read its state from
// files, use its disks as files, and change it by writing lines to control files.
//
// The tree is a client of one sheep, and fails over to another one. It stores nothing on
// this machine. A file's content is computed at open and stays the same until close, so
// a reader never sees a mix of two states. A stat never scans the cluster.
//
// A control file executes a line at its newline, or at close. That call returns the
// exact error number, and the file shows the reason until the next write. No input ever
// reaches a shell or a local path.
//
// Every operation has a timeout. So no process hangs for ever, and an unmount succeeds
// even without a cluster.
package sheepfs
