// Sheep-csi is the CSI driver, which gives the volumes of a Sheepdog cluster to Kubernetes.
//
// "sheep-csi controller" runs once in a Kubernetes cluster, and "sheep-csi node" on each of its
// machines. The other commands serve a cluster whose sheep are pods. The Helm chart in cmd/packaging
// runs them all; docs/guides/kubernetes.md explains it.
package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"regexp"
	"sync"
	"syscall"

	"github.com/spf13/cobra"

	"sheepdog/cmd/sheep-csi/internal/controller"
	"sheepdog/cmd/sheep-csi/internal/device"
	"sheepdog/cmd/sheep-csi/internal/node"
	"sheepdog/cmd/sheep-csi/internal/plugin"
	"sheepdog/nbd/attach"
	"sheepdog/sheep"
	"sheepdog/sheep/admin"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	p := &program{log: slog.New(slog.NewTextHandler(os.Stderr, nil))}
	err := p.command().ExecuteContext(ctx)
	if stop(); err != nil {
		fmt.Fprintln(os.Stderr, "sheep-csi:", err)
		os.Exit(1)
	}
}

// A program is one run of sheep-csi, with the options that several commands have.
type program struct {
	sheep   []string
	keyFile string

	name, socket string
	log          *slog.Logger
}

// driverName is what CSI allows as the name of a driver, and Kubernetes as the prefix of a label.
var driverName = regexp.MustCompile(`^[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?$`)

func (p *program) command() *cobra.Command {
	root := &cobra.Command{
		Use: "sheep-csi", Short: "The CSI driver of Sheepdog", Version: sheep.Version(),
		SilenceErrors: true, SilenceUsage: true, CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
		PersistentPreRunE: func(*cobra.Command, []string) error { return p.check() },
	}
	root.PersistentFlags().StringSliceVar(&p.sheep, "sheep", []string{"127.0.0.1"}, "nodes of the cluster, HOST[:PORT],...; the first that answers is used")
	root.PersistentFlags().StringVar(&p.keyFile, "cluster-key", "", "file with the cluster's key")
	root.AddCommand(p.serving(p.controller()), p.serving(p.node()), p.format(), p.ready(), p.guard(), p.scale())
	return root
}

// serving adds the options of a command that serves CSI.
func (p *program) serving(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().StringVar(&p.name, "name", plugin.DefaultName, "name of the driver")
	cmd.Flags().StringVar(&p.socket, "socket", "/csi/csi.sock", "UNIX socket to serve at")
	return cmd
}

func (p *program) check() error {
	if !driverName.MatchString(p.name) {
		return fmt.Errorf("--name %q: use up to 63 small letters, digits, inner dots and dashes", p.name)
	}
	if len(p.sheep) == 0 {
		return errors.New("--sheep names no node")
	}
	for i, addr := range p.sheep {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			p.sheep[i] = net.JoinHostPort(addr, "7000")
		}
	}
	return nil
}

// connect returns a client that enters the cluster through the first node that answers.
func (p *program) connect(addrs ...string) *admin.Client {
	return admin.New(addrs[0], admin.Config{KeyFile: p.keyFile, Fallbacks: addrs[1:], Notify: func(n admin.Notice) {
		if n.Kind != admin.DialFailure { // the call fails with that text, unless another node answers
			p.log.Warn(n.Text)
		}
	}})
}

// with returns a command's function that runs fn with a client of the cluster.
func (p *program) with(fn func(context.Context, *admin.Client) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, _ []string) error {
		c := p.connect(p.sheep...)
		defer c.Close()
		return fn(cmd.Context(), c)
	}
}

func (p *program) controller() *cobra.Command {
	return &cobra.Command{
		Use: "controller", Short: "Create, publish, grow and delete volumes and snapshots", Args: cobra.NoArgs,
		RunE: p.with(func(ctx context.Context, c *admin.Client) error {
			server := plugin.NewServer(p.name, p.log)
			controller.Register(server, p.name, c, p.log)
			return server.Run(ctx, p.socket)
		}),
	}
}

func (p *program) node() *cobra.Command {
	var (
		machine string
		nbd     []string
		fabric  nvmeOptions
		cfg     = device.Config{Log: p.log}
	)
	cmd := &cobra.Command{Use: "node", Short: "Attach and mount volumes on this machine", Args: cobra.NoArgs}
	cmd.Flags().StringVar(&machine, "address", "", "IP address by which the cluster knows this machine (required)")
	cmd.Flags().StringSliceVar(&nbd, "nbd", nil, "NBD servers of the cluster, HOST[:PORT] or unix:PATH,...")
	cmd.Flags().StringVar(&cfg.Sheepfs, "sheepfs", "", "where sheepfs is mounted, for a kernel without NBD")
	cmd.Flags().StringVar(&cfg.Dir, "state", "/var/lib/sheep-csi", "directory that outlives this process")
	fabric.add(cmd)
	cmd.RunE = p.with(func(ctx context.Context, c *admin.Client) error {
		addr, err := netip.ParseAddr(machine)
		if err != nil {
			return fmt.Errorf("--address %q: give the IP address by which the cluster knows this machine", machine)
		}
		for _, text := range nbd {
			a, err := attach.ParseAddress(text)
			if err != nil {
				return fmt.Errorf("--nbd: %w", err)
			}
			cfg.NBD = append(cfg.NBD, a)
		}
		if len(nbd) == 0 && cfg.Sheepfs == "" {
			return errors.New("give --nbd, --sheepfs or both")
		}
		addr = addr.Unmap().WithZone("")
		if cfg.NVMe, err = fabric.config(c, addr); err != nil {
			return err
		}
		return p.serveNode(ctx, c, addr, cfg)
	})
	return cmd
}

// serveNode does not wait for the patrol at its end, because that may hang in the kernel.
func (p *program) serveNode(ctx context.Context, c *admin.Client, machine netip.Addr, cfg device.Config) error {
	devices, err := device.Open(cfg)
	if err != nil {
		return err
	}
	server := plugin.NewServer(p.name, p.log)
	patrol := node.Register(server, node.Config{Driver: p.name, Machine: machine, Cluster: c, Devices: devices, Log: p.log})
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() { devices.Run(ctx) })
	go patrol(ctx)
	return server.Run(ctx, p.socket)
}
