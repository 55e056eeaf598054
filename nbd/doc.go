// Package nbd serves disks over the Network Block Device protocol, to QEMU, the Linux
// kernel, libnbd and other clients. It knows nothing about sheep, and serves any
// block.Device.
//
// A Server negotiates in the fixed newstyle, with TLS if configured. One goroutine per
// connection reads requests, and a bounded set of workers runs them. Replies leave in
// the order of completion, many in one write. The reader runs quick requests inline,
// because waking a worker would cost more.
//
// With extended headers a client may trim, zero or map a whole disk in one
// request. Such a request ends early when the client goes; see block.Client.
//
// A hostile client has a bounded cost. The server checks lengths before it allocates,
// gives no connection all of its memory, and cuts off clients that stall. Where the
// protocol has an error reply, the connection goes on.
//
// A disconnection loses no acknowledged write: the server waits for the requests in
// flight, and flushes the device before it closes it.
package nbd
