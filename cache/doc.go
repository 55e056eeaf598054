// Package cache is the write-back object cache of a gateway.
//
// The cache keeps the promise of a disk's volatile write cache. It answers a write once
// the local disk has it, and a flush once the cluster has all answered writes durably. It
// serves only requests whose Ref has Cache set. All other requests pass through, and see
// what the cache holds.
//
// The cache never changes bytes on its disk. It appends each write, and each range that it
// has pulled, to a segment file as a record. An index in memory maps the bytes of objects
// to records. A push therefore reads a consistent state without holding up writers, and
// reclaim deletes whole segments.
//
// Three rules make a crash safe:
//
//  1. A VDI has dirty data only while the cluster log holds a ticket for it. If the
//     ownership ends with an open ticket, the log reports a write loss. A restarted cache
//     may replay its records only if nobody has used the VDI since.
//  2. A synced checkpoint names the last record of a push before the push begins. A replay
//     that cannot reach this record does not happen, so it never undoes a flushed write.
//     If the checkpoint cannot be saved, the ticket closes before a flush succeeds.
//  3. A change bypasses the cache only when no replay can overwrite its bytes: a synced
//     checkpoint covers all records that it overlaps, or the ticket is closed.
//
// The caller orders overlapping reads and writes, as the gateway does.
package cache
