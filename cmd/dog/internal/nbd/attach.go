package nbd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/nbd/attach"
)

// attach attaches an export, prints the device, and starts a monitor. The kernel
// does not reconnect by itself, so without a monitor the device ends with its server.
func (o *settings) attach(ctx context.Context, s *cli.Session) error {
	cfg, err := o.nbdConfig(s)
	if err != nil {
		return err
	}
	if o.foreground && o.noMonitor {
		return cli.BadUsage("Please give either --foreground or --no-monitor")
	}
	host := s.Env.Host
	if !o.force {
		if err := notTwice(host, cfg); err != nil {
			return err
		}
	}
	d, err := host.Attach(ctx, cfg)
	if err != nil {
		return nbdFailed(err)
	}
	s.Result(map[string]string{"device": d.Path})
	s.Print("%s\n", d.Path)
	switch {
	case o.foreground:
		return o.attachForeground(ctx, s, d)
	case o.noMonitor:
		return nil
	}
	if err := o.leaveMonitor(ctx, s, d); err != nil {
		s.Warn("%s is attached, but nothing will replace its connections when they die: %v", d.Path, err)
		return cli.Quiet(cli.ExitSystem)
	}
	return nil
}

// nbdConfig builds the configuration of an attachment from the command line.
func (o *settings) nbdConfig(s *cli.Session) (attach.Config, error) {
	addrs, err := o.nbdServers(s)
	if err != nil {
		return attach.Config{}, err
	}
	cfg := attach.Config{
		Addrs: addrs, Export: s.Name(), Connections: o.connections, Timeout: o.timeout, DeadTime: o.deadTime,
		BlockSize: o.blockSize, ReadOnly: o.readOnly,
	}
	if _, ok := attach.ParseDevice(s.Name()); ok && strings.HasPrefix(s.Name(), "/") || s.Name() == "" {
		return attach.Config{}, cli.BadUsage("Please name the export first, then the device")
	}
	if len(s.Args) > 1 {
		if cfg.Index, cfg.HasIndex = attach.ParseDevice(s.Args[1]); !cfg.HasIndex {
			return attach.Config{}, cli.BadUsage("Invalid device '%s': it must be /dev/nbdN", s.Args[1])
		}
	}
	return cfg, nil
}

// notTwice refuses a second writable device for an export. A file system that is
// mounted from two devices destroys itself.
func notTwice(host attach.Host, cfg attach.Config) error {
	devices, err := host.List()
	if err != nil {
		return nbdFailed(err)
	}
	for _, d := range devices {
		at, export, err := attach.ParseURI(d.URI)
		if err == nil && export == cfg.Export && slices.Contains(cfg.Addrs, at) && !cfg.ReadOnly && !d.ReadOnly {
			return cli.Fail(cli.ExitFailure, "%s is attached already, as %s", cfg.Export, d.Path)
		}
	}
	return nil
}

// attachForeground monitors the device until it is detached. After an interrupt it
// detaches the device itself.
func (o *settings) attachForeground(ctx context.Context, s *cli.Session, d attach.Device) error {
	if err := s.Flush(); err != nil {
		return err
	}
	o.connections = d.Connections
	err := o.monitor(ctx, s, d, s.Name(), nil)
	if err == nil || ctx.Err() == nil {
		return err
	}
	if err := s.Env.Host.Detach(context.WithoutCancel(ctx), d.Index, false); err != nil {
		return nbdFailed(err)
	}
	return nil
}

// leaveMonitor starts a monitor that outlives this process.
func (o *settings) leaveMonitor(ctx context.Context, s *cli.Session, d attach.Device) error {
	if s.Env.Background == nil {
		return fmt.Errorf("start a monitor: not possible here")
	}
	args := []string{"nbd", "monitor", "--connections", fmt.Sprint(d.Connections), "--client", d.Client}
	for _, a := range o.addrs {
		args = append(args, "--nbd-addr", a.String())
	}
	if o.log != "" {
		args = append(args, "--log", o.log)
	}
	return s.Env.Background(ctx, append(args, "--", d.Path, s.Name()))
}

// detach detaches a device. A device in use needs -f.
func (o *settings) detach(ctx context.Context, s *cli.Session) error {
	d, err := o.attached(s, s.Name())
	if err != nil {
		return err
	}
	if err := s.Env.Host.Detach(ctx, d.Index, o.force); err != nil {
		return nbdFailed(err)
	}
	return nil
}
