// Package failover keeps a client's requests going while the sheep of its cluster fail.
//
// A Client uses one sheep at a time, and learns the others from it. When that sheep dies or
// hangs, the Client moves to another one. It takes its locks and unflushed writes along, and
// repeats the requests that are safe to repeat.
//
// The package speaks in requests of the wire protocol, and its API is not stable. Other
// programs use package client.
package failover
