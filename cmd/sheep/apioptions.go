package main

import (
	"net/netip"
	"os"
	"strings"

	"sheepdog/sheep/node"
)

const apiHelp = `Where to serve the HTTP API, at /api/v1:
	ADDRESS:PORT  an IP address of this machine, e.g. 127.0.0.1:9701
	:PORT         all of them

It also serves the status page with a login, at /, and Amazon EBS's API.
Each request needs a token of 'dog token create'. An address that other machines
can reach also needs --api-tls-cert and --api-tls-key.

Example:
	$ sheep --api 127.0.0.1:9701 ...
`

func (p *parser) setAPI(arg string) error {
	if _, ok := parseHTTPAddr(arg); !ok {
		return refuse("Invalid API address '%s': must be IP-ADDRESS:PORT or :PORT", arg)
	}
	p.cfg.api.Addr = arg
	return nil
}

// parseHTTPAddr parses ADDRESS:PORT or :PORT.
func parseHTTPAddr(arg string) (netip.AddrPort, bool) {
	if strings.HasPrefix(arg, ":") {
		arg = "0.0.0.0" + arg
	}
	addr, err := netip.ParseAddrPort(arg)
	return addr, err == nil && addr.Port() != 0
}

func (p *parser) setAPIArchive(arg string) error {
	if strings.HasPrefix(arg, "s3://") {
		p.cfg.api.Archive = arg
		return nil
	}
	dir, ok := p.directory(arg)
	if !ok {
		return refuse("Invalid archive '%s': must be a directory that exists, or s3://BUCKET[/PREFIX]", arg)
	}
	p.cfg.api.Archive = dir
	return nil
}

func (p *parser) setHooks(arg string) error {
	dir, ok := p.directory(arg)
	if !ok {
		return refuse("Invalid directory of hooks '%s': must be a directory that exists", arg)
	}
	p.cfg.hooks = dir
	return nil
}

// directory returns the absolute path of arg, and whether that is a directory.
func (p *parser) directory(arg string) (string, bool) {
	dir, err := p.absolute(arg)
	info, statErr := os.Stat(dir)
	return dir, err == nil && statErr == nil && info.IsDir()
}

func checkAPI(c node.APIConfig, metrics node.MetricsConfig) error {
	switch addr, on := parseHTTPAddr(c.Addr); {
	case metrics.Token && metrics.Addr == "":
		return refuse("Option '--metrics-token' needs '--metrics'")
	case !on && (c.Cert+c.Key+c.Archive != "" || c.Clients != nil):
		return refuse("The options '--api-...' need '--api'")
	case c.ArchiveKey != "" && c.Archive == "":
		return refuse("Option '--api-archive-key' needs '--api-archive'")
	case (c.Cert == "") != (c.Key == ""):
		return refuse("The API over TLS needs both --api-tls-cert and --api-tls-key")
	case on && c.Cert == "" && !addr.Addr().IsLoopback():
		return refuse("API address %s can be reached from other machines, and without TLS they could read the tokens: use --api-tls-cert and --api-tls-key", c.Addr)
	}
	return nil
}
