package main

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"sheepdog/cmd/sheep-csi/internal/device"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/fabric"
	"sheepdog/sheep/base/nvme"
	"sheepdog/sheep/client/nvmehost"
)

// nvmeOptions are the options by which a node attaches volumes over NVMe/TCP.
type nvmeOptions struct {
	addrs               []string
	secretsFile, prefix string
}

func (o *nvmeOptions) add(cmd *cobra.Command) {
	cmd.Flags().StringSliceVar(&o.addrs, "nvme", nil, "NVMe targets of the cluster, IP[:PORT],...; each is a path of the volumes with attach=nvme")
	cmd.Flags().StringVar(&o.secretsFile, "nvme-secrets", "", "file with the secrets that this machine and the sheep prove")
	cmd.Flags().StringVar(&o.prefix, "nvme-prefix", nvme.DefaultPrefix, "what the sheep have as --nvme-prefix")
}

// config gives the machine an NQN of the driver's own, because a container lacks that of its host.
func (o *nvmeOptions) config(c *admin.Client, machine netip.Addr) (cfg device.NVMeConfig, err error) {
	cfg.Host = nvmehost.Host{Prefix: o.prefix, NQN: fmt.Sprintf("%s:csi-node:%v", o.prefix, machine)}
	if !nvme.ValidNQN(cfg.Host.NQN) {
		return cfg, fmt.Errorf("--nvme-prefix %q: it must be like nqn.2026-01.com.example", o.prefix)
	}
	for _, text := range o.addrs {
		at, err := netip.ParseAddrPort(text)
		if ip, bare := netip.ParseAddr(text); bare == nil {
			at = netip.AddrPortFrom(ip, nvme.DefaultPort)
		} else if err != nil {
			return cfg, fmt.Errorf("--nvme %q: use IP or IP:PORT", text)
		}
		if !slices.Contains(cfg.Addrs, at) {
			cfg.Addrs = append(cfg.Addrs, at)
		}
	}
	if cfg.Secrets, err = o.secrets(); err != nil {
		return cfg, fmt.Errorf("--nvme-secrets %s: %w", o.secretsFile, err)
	}
	terms := fabric.Terms{From: []netip.Prefix{netip.PrefixFrom(machine, machine.BitLen())}, Secrets: cfg.Secrets}
	cfg.Admit = func(ctx context.Context) error {
		_, err := fabric.Hosts{Client: c}.Add(ctx, fabric.AddRequest{NQN: cfg.Host.NQN, Terms: terms})
		return err
	}
	return cfg, nil
}

func (o *nvmeOptions) secrets() (nvme.Secrets, error) {
	if o.secretsFile == "" {
		return nvme.Secrets{}, nil
	}
	text, err := os.ReadFile(o.secretsFile)
	if err != nil {
		return nvme.Secrets{}, err
	}
	return nvme.ParseSecrets(string(text))
}
