package wire

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"
)

// The pause after a failed accept doubles from the first to the second of these.
const (
	minAcceptPause = 5 * time.Millisecond
	maxAcceptPause = time.Second
)

// Accept passes each connection of the listeners to start, until ctx ends or a listener fails.
// start owns the connection and must not wait. Accept closes all listeners, and returns after
// the last call of start. The error is that of the failed listener, or nil.
//
// A lack of descriptors or memory is no failure: Accept logs it and tries again.
func Accept(ctx context.Context, log *slog.Logger, start func(net.Conn), listeners ...net.Listener) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	errs := make([]error, len(listeners))
	var accepting sync.WaitGroup
	for i, l := range listeners {
		accepting.Go(func() {
			defer cancel()
			errs[i] = accept(ctx, log, start, l)
		})
	}
	<-ctx.Done()
	for _, l := range listeners {
		l.Close()
	}
	accepting.Wait()
	return errors.Join(errs...)
}

func accept(ctx context.Context, log *slog.Logger, start func(net.Conn), l net.Listener) error {
	for pause := time.Duration(0); ; {
		nc, err := l.Accept()
		switch {
		case ctx.Err() != nil:
			if err == nil {
				nc.Close()
			}
			return nil
		case err == nil:
			pause = 0
			start(nc)
			continue
		}
		if _, ok := errors.AsType[syscall.Errno](err); !ok {
			return fmt.Errorf("accept on %v: %w", l.Addr(), err)
		}
		if pause == 0 {
			log.Error("cannot accept connections: raise the limit of open files", "addr", l.Addr(), "err", err)
		}
		pause = min(max(2*pause, minAcceptPause), maxAcceptPause) // no event says that there are descriptors again
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// Public reports whether other machines can reach l.
func Public(l net.Listener) bool {
	addr := l.Addr()
	if addr.Network() == "unix" {
		return false
	}
	at, err := netip.ParseAddrPort(addr.String())
	return err != nil || !at.Addr().Unmap().IsLoopback()
}
