package main

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/spf13/cobra"

	"sheepdog/cmd/sheep-csi/internal/member"
	"sheepdog/sheep"
	"sheepdog/sheep/admin"
)

func (p *program) format() *cobra.Command {
	var redundancy string
	f := member.Formatting{Log: p.log, Connect: func(addr string) *admin.Client { return p.connect(addr) }}
	cmd := &cobra.Command{Use: "format", Short: "Wait for the nodes, and format the cluster unless it has a format", Args: cobra.NoArgs}
	cmd.Flags().IntVar(&f.Nodes, "nodes", 3, "how many nodes to wait for")
	cmd.Flags().StringVar(&redundancy, "redundancy", "3", "copies, or DATA:PARITY")
	cmd.RunE = p.with(func(ctx context.Context, c *admin.Client) (err error) {
		if f.Redundancy, err = sheep.ParsePolicy(redundancy); err != nil {
			return fmt.Errorf("--redundancy: %w", err)
		}
		return member.FormatOnce(ctx, c, f)
	})
	return cmd
}

func (p *program) ready() *cobra.Command {
	return &cobra.Command{Use: "ready", Short: "Succeed if a node serves and has all its copies", Args: cobra.NoArgs, RunE: p.with(member.Ready)}
}

func (p *program) guard() *cobra.Command {
	g := member.Guard{Log: p.log}
	cmd := &cobra.Command{Use: "guard", Short: "End the maintenance of a node, and begin it again at SIGTERM", Args: cobra.NoArgs}
	cmd.Flags().DurationVar(&g.Maintenance, "maintenance", 30*time.Minute, "how long the others wait for the node")
	cmd.RunE = p.with(func(ctx context.Context, c *admin.Client) (err error) {
		if g.Node, err = netip.ParseAddrPort(p.sheep[0]); err != nil {
			return fmt.Errorf("--sheep %q: name the guarded node first, by its IP address", p.sheep[0])
		}
		if g.Maintenance <= 0 {
			return fmt.Errorf("--maintenance %v: give a time such as 30m", g.Maintenance)
		}
		own := p.connect(p.sheep[0])
		defer own.Close()
		return g.Run(ctx, own, c)
	})
	return cmd
}

func (p *program) scale() *cobra.Command {
	s := member.Scaler{Log: p.log}
	cmd := &cobra.Command{Use: "scale", Short: "Keep as many guards as there are pods with a sheep", Args: cobra.NoArgs}
	cmd.Flags().StringVar(&s.Sheep, "daemonset", "sheepdog-sheep", "DaemonSet of the sheep")
	cmd.Flags().StringVar(&s.Guards, "deployment", "sheepdog-guard", "Deployment of the guards")
	cmd.Flags().StringVar(&s.Account, "account", "/var/run/secrets/kubernetes.io/serviceaccount", "directory with the files of the service account")
	cmd.RunE = p.with(func(ctx context.Context, c *admin.Client) error {
		s.Server = net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT"))
		return s.Run(ctx, c)
	})
	return cmd
}
