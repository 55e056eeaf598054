// Package scrub finds and repairs copies that have silently decayed.
//
// A disk may lose or flip bits, and a person may change files. Clients read only one copy,
// so the damage can stay hidden until that copy is the last. A Scrubber therefore compares
// all copies from time to time. The first holder of an object compares it. If the first
// holder has lost its copy, the other holders do.
//
// At the end of a pass the first holder of each inode reads its map. It lists the mapped
// objects that no holder has.
//
// Package choice decides which copy is right, for dog too: the majority wins, else the newest
// write epoch. In a tie the scrub overwrites nothing and lists the object for an operator.
// The primary of an erasure-coded object checks its strips, and the scrub counts the result.
//
// The scrub pauses while any node is in recovery. It keeps to a rate and to its hours,
// gives way to clients, and resumes after a restart.
package scrub
