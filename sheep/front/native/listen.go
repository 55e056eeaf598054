package native

import (
	"context"
	"fmt"
	"net"
	"strings"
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
