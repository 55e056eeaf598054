// Package rpc is the calling end of the native protocol. Clients and daemons both use it.
//
// A Conn carries many requests at once, and combines them into few writes. One goroutine
// reads the answers and matches them by sequence number. Large payloads go straight into
// the caller's memory. In steady state a request allocates nothing. Objects makes a Conn
// look like any other link of the request path.
//
// Every request ends exactly once, and its memory is untouched afterwards. A Conn never
// repeats a request.
package rpc
