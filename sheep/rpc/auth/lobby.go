package auth

import (
	"net"
	"sync"
	"time"

	"sheepdog/sheep/rpc/wire"
)

const (
	lobbyShare   = 128 // connections of one source; see wire.Door
	lobbyTimeout = 10 * time.Second
)

// A Lobby bounds the connections that have yet to prove a key, in number and in time. A
// full lobby closes the oldest connection of the source that has the most. So a stranger who
// floods a port displaces only itself. The zero value works.
type Lobby struct {
	once sync.Once
	door wire.Door
}

// Enter adds conn. The lobby may close it until the caller calls leave, which may be
// repeated.
func (l *Lobby) Enter(conn net.Conn) (leave func()) {
	l.once.Do(func() { l.door.PerSource = lobbyShare })
	seat := l.door.Enter(wire.SourceOf(conn), func() bool { // never refused: all are expendable
		conn.Close()
		return true
	})
	timer := time.AfterFunc(lobbyTimeout, func() { conn.Close() })
	return func() {
		timer.Stop()
		seat.Leave()
	}
}
