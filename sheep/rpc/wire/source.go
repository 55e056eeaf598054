package wire

import (
	"fmt"
	"net"

	"golang.org/x/sys/unix"
)

// A Source is the party that a server gives one share of its connections and of its memory:
// a host, or a user of a UNIX socket. A client cannot choose it, as it can a port.
type Source struct {
	Name string // for people; equal names share memory

	// Privileged sources have connections of their own, whatever the others hold.
	Privileged bool
}

// SourceOf returns the source of an accepted connection. Root on a UNIX socket is
// privileged. The loopback is one source, because a local user may take any of its addresses.
func SourceOf(conn net.Conn) Source {
	if addr, ok := conn.RemoteAddr().(*net.TCPAddr); ok {
		if addr.IP.IsLoopback() {
			return Source{Name: "localhost"}
		}
		return Source{Name: addr.IP.String()}
	}
	if cred := PeerCredentials(conn); cred != nil {
		return Source{Name: fmt.Sprint("uid ", cred.Uid), Privileged: cred.Uid == 0}
	}
	return Source{Name: "unknown"}
}

// PeerCredentials returns the process and the user at the other end of a UNIX socket, or nil.
func PeerCredentials(conn net.Conn) (cred *unix.Ucred) {
	if _, ok := conn.(*net.UnixConn); !ok {
		return nil
	}
	if raw := rawConn(conn); raw != nil {
		_ = raw.Control(func(fd uintptr) { // fails only for a closed connection
			if c, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
				cred = c
			}
		})
	}
	return cred
}
