// Package local is the cluster driver for daemons on one machine. They share a directory
// with a log file.
//
// A process appends a checksummed record with one O_APPEND write. The order of the file is
// the order of the cluster. Appends take no lock, so a stopped or killed process blocks
// nobody. All readers skip a torn record in the same way.
//
// Each process locks a file of its own while it lives, so the others notice its death
// quickly and with certainty. It also writes its heartbeat there. The others expel a
// process whose heartbeat stops, because it is stopped or its store hangs. The driver
// needs no majority.
//
// The log is never synced. It lasts until the machine reboots; the driver replaces the log
// of an earlier boot by an empty one.
//
// The cluster PATH of user UID uses the directory PATH.UID. PATH itself stays free for C
// Sheepdog. The directory has these files:
//
//	log.N          generation N of the log: header, snapshot of the state when
//	               generation N-1 ended, then records; appears by link(2), whole
//	member.X       of the process with incarnation X: lock, heartbeat
//	*.tmp          of a process that is making one of these
package local
