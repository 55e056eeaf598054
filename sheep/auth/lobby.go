package auth

import (
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	lobbySize    = 256 // connections
	lobbyTimeout = 10 * time.Second
)

// A Lobby bounds the connections that have yet to prove a key, in number and in time. A
// full lobby closes the oldest connection of the host that has the most. So a stranger who
// floods a port displaces only itself. The zero value works.
type Lobby struct {
	mu      sync.Mutex
	waiting []*guest // guarded by mu; oldest first
}

type guest struct {
	conn net.Conn
	host netip.Addr
}

// Enter adds conn. The lobby may close it until the caller calls leave, which may be
// repeated.
func (l *Lobby) Enter(conn net.Conn) (leave func()) {
	g := &guest{conn, tcpAddr(conn.RemoteAddr()).Addr()}
	if displaced := l.add(g); displaced != nil {
		displaced.conn.Close()
	}
	timer := time.AfterFunc(lobbyTimeout, func() { conn.Close() })
	return func() {
		timer.Stop()
		l.mu.Lock()
		defer l.mu.Unlock()
		l.remove(g)
	}
}

func (l *Lobby) add(g *guest) (displaced *guest) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.waiting = append(l.waiting, g); len(l.waiting) <= lobbySize {
		return nil
	}
	count := make(map[netip.Addr]int)
	for _, g := range l.waiting {
		count[g.host]++
	}
	displaced = slices.MaxFunc(l.waiting, func(a, b *guest) int { return count[a.host] - count[b.host] })
	l.remove(displaced)
	return displaced
}

// remove takes g out, if it still waits. The caller holds mu.
func (l *Lobby) remove(g *guest) {
	l.waiting = slices.DeleteFunc(l.waiting, func(other *guest) bool { return other == g })
}
