package native

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"time"

	"sheepdog/sheep/rpc/wire"
)

// Listen opens a listener at addr: host:port, or unix:path as wire.ListenUnix does.
func Listen(ctx context.Context, addr string) (l net.Listener, err error) {
	if path, ok := strings.CutPrefix(addr, "unix:"); ok {
		l, err = wire.ListenUnix(ctx, path)
	} else {
		cfg := net.ListenConfig{KeepAliveConfig: net.KeepAliveConfig{
			Enable: true, Idle: 30 * time.Second, Interval: 10 * time.Second, Count: 6,
		}}
		l, err = cfg.Listen(ctx, "tcp", addr)
	}
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", addr, err)
	}
	return l, nil
}

// outOfFiles reports whether an error of Accept is temporary.
func outOfFiles(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) ||
		errors.Is(err, syscall.ECONNABORTED) || errors.Is(err, syscall.ENOBUFS) || errors.Is(err, syscall.ENOMEM)
}

// wait waits for d or until ctx ends.
func wait(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
