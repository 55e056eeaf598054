package nbd

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"log/syslog"
	"os"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/cmd/internal/nofollow"
	"sheepdog/nbd/attach"
)

// watch keeps a device alive until it is detached.
func (o *settings) watch(ctx context.Context, s *cli.Session) error {
	d, err := o.attached(s, s.Name())
	if err != nil {
		return err
	}
	return o.monitor(ctx, s, d, s.Arg(1), func() {
		s.Print("Watching %s\n", d.Path)
		s.Out.Flush()
		if s.Env.Ready != nil {
			s.Env.Ready()
		}
	})
}

// monitor replaces dead connections of d until d is detached or ctx ends. ready may be
// nil.
func (o *settings) monitor(ctx context.Context, s *cli.Session, d attach.Device, export string, ready func()) error {
	log, done, err := o.monitorLog(s)
	if err != nil {
		return cli.Fail(cli.ExitSystem, "Failed: %v", err)
	}
	defer done()
	err = s.Env.Host.Monitor(ctx, d.Index, attach.MonitorConfig{
		Addrs: o.addrs, Export: export, Client: cmp.Or(d.Client, o.client), Connections: o.connections, Log: log, Ready: ready,
	})
	if err != nil && ctx.Err() != nil {
		return err // the user has ended it
	}
	if err != nil {
		log.Error("nothing watches the device any more", "err", err)
		return nbdFailed(err)
	}
	return nil
}

// monitorLog opens the log of a monitor: the file of -l, or standard error with -F, or
// syslog. The caller closes it with done.
func (o *settings) monitorLog(s *cli.Session) (log *slog.Logger, done func() error, err error) {
	switch {
	case o.log != "":
		f, err := nofollow.OpenFile(o.log, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o640)
		if err != nil {
			return nil, nil, err
		}
		return slog.New(slog.NewTextHandler(f, nil)), f.Close, nil
	case o.foreground:
		return slog.New(slog.NewTextHandler(s.Env.Stderr, nil)), func() error { return nil }, nil
	}
	w, err := syslog.New(syslog.LOG_INFO|syslog.LOG_DAEMON, "sheepdog-nbd")
	if err != nil { // a machine without syslog may still attach disks
		return slog.New(slog.NewTextHandler(io.Discard, nil)), func() error { return nil }, nil
	}
	undated := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{} // the system's log has it
		}
		return a
	}
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{ReplaceAttr: undated})), w.Close, nil
}
