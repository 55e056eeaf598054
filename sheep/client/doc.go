// Package client talks to a sheep. dog, sheepfs and the other sheep use it.
//
// A Conn carries many requests at once, and combines them into few writes. One goroutine
// reads the answers and matches them by sequence number. Large payloads go straight into
// the caller's memory. In steady state a request allocates nothing. Objects makes a Conn
// look like any other link of the request path.
//
// A Pool keeps one Conn for each peer. It dials on demand, with backoff, and the two
// sheep first exchange their identities.
//
// Every request ends exactly once, and its memory is untouched afterwards. Conn and Pool
// never repeat a request. A Failover does where that is safe: it moves to another sheep,
// and takes its locks and unflushed writes along.
package client
