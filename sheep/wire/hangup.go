package wire

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// WatchHangUp calls gone if the other side closes conn before stop is called. A server that
// reads no more requests needs it, or it would begin changes that the client has given up.
// WatchHangUp takes over the reading and its deadline, and discards all bytes.
func WatchHangUp(conn net.Conn, gone func()) (stop func()) {
	conn.SetReadDeadline(time.Time{})
	var reader sync.WaitGroup
	reader.Go(func() {
		if _, err := io.Copy(io.Discard, conn); !errors.Is(err, os.ErrDeadlineExceeded) {
			gone()
		}
	})
	return func() {
		conn.SetReadDeadline(time.Unix(1, 0))
		reader.Wait()
	}
}
