// Package strips keeps the strips of an erasure-coded object consistent.
//
// A copy of a replicated object is useful alone. A strip is useful only with others of
// the same version: if three of six strips take a write, neither the old nor the new
// data can be decoded. So a write takes two steps. Each holder first stages it in its
// journal. The holders apply it to their files only after all of them have it durably.
//
// The first holder of an object in an epoch is its primary. A node opens the object at
// the primary before it reads, writes or rebuilds it. The primary then peers the strips:
//
//  1. Each node promises a new term, which fences the last writer, and reports its strip.
//  2. The newest applied version decides which strips are current.
//  3. A staged write that enough strips have rolls forward. Any other rolls back.
//  4. Holders without a current strip rebuild one from the others.
//
// The answer is a map from strips to nodes. Reads and writes then go straight to these
// nodes, until a node refuses the map's term. A node keeps the index of its strip when
// the ring changes, so the loss of a node costs one strip of each object.
//
// The package never decodes strips of different versions together. After any crash,
// each stripe is wholly old or wholly new. docs/internals/strips.md gives the reasons.
package strips
