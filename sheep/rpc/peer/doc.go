// Package peer holds the calls that one sheep makes to another.
//
// A Pool keeps one connection for each peer. It dials on demand, with backoff, and the two
// sheep first exchange their identities. Peers sends requests to the holders of copies
// through a Pool, and Owners forwards requests to the gateways that own VDIs.
//
// Nothing here repeats a request. The caller knows the epoch, and decides.
package peer
