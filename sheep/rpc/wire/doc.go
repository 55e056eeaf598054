// Package wire moves messages through sockets with few system calls and copies. The
// native server, its client and the NBD server share it. It knows no protocol.
//
// A Writer combines the messages of many goroutines. The goroutine that finds the socket
// idle writes for all. No sender waits for the other side: if the socket is full, a
// goroutine of the Writer takes over. The bytes of one message stay contiguous, and its
// sender learns exactly once that the payload is free again.
//
// A Reader parses from one buffer, which large payloads bypass. Buffers recycles memory,
// so that a busy connection allocates nothing. A Writer does not bound its queue; a
// server admits requests through a Budget. A Watchdog takes that memory back from
// connections that stall.
//
// A Door bounds the connections of a server. Door and Budget give out their shares by
// Source, so one host or local user cannot take what the others need.
package wire
