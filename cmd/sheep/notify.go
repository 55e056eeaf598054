package main

import (
	"errors"
	"io"
	"net"
	"os"
	"time"
)

// notifyTimeout bounds the wait for a service manager that does not read its socket.
const notifyTimeout = 5 * time.Second

// notifyReady tells the service manager, if there is one, that the start is complete. See
// sd_notify(3). The variable stays set, because a rejoin executes sheep again.
func notifyReady() error {
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return nil
	}
	conn, err := net.Dial("unixgram", socket)
	if err != nil {
		return err
	}
	conn.SetDeadline(time.Now().Add(notifyTimeout))
	_, err = io.WriteString(conn, "READY=1")
	return errors.Join(err, conn.Close())
}
