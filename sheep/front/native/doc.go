// Package native serves the native protocol over TCP and a UNIX socket.
//
// Server moves the bytes. One goroutine per connection reads requests. A request that
// never waits runs on that goroutine; all others run on workers. Answers leave in the
// order of completion and share writes. The memory of requests in flight is bounded per
// connection and per Class. The server stops reading from a client that does not read its
// answers.
//
// Daemon gives requests their meaning. It has a table with one entry per opcode. It checks
// whether the cluster's status admits a request, and passes it to the operations for
// clients, for peers or for administration. Each of the three has its own parts and state.
//
// Requests of clients enter at the Guard, those of other gateways at the Owner, and those
// of peers at the Replica. No request moves up the chain, so none can run in a circle.
//
// A malformed request costs at most its own connection. The server checks lengths before
// it allocates, and skips the payload of a refused request. It drops the connection only
// if it cannot find the start of the next request. A change that has begun is finished
// even if its sender has gone.
package native
