package main

import (
	"path"
	"strings"
	"time"

	"sheepdog/nbd"
	"sheepdog/sheep/node"
)

// The limits of NBD unless the command line has others.
const (
	defaultNBDConns     = 256
	defaultNBDMemory    = 256 << 20
	defaultNBDHandshake = 10 * time.Second
)

func defaultNBD() node.NBDConfig {
	return node.NBDConfig{MaxConns: defaultNBDConns, MaxMemory: defaultNBDMemory, HandshakeTimeout: defaultNBDHandshake}
}

func (p *parser) setNBD(arg string) error {
	addr := arg
	if file, ok := strings.CutPrefix(arg, "unix:"); ok && file != "" {
		abs, err := p.absolute(file)
		if err != nil {
			return refuse("Invalid NBD address '%s': %s", arg, reason(err))
		}
		addr = "unix:" + abs
	}
	a, err := nbd.ParseAddress(addr)
	if err != nil {
		return refuse("Invalid NBD address '%s': must be ADDRESS:PORT, :PORT, unix:PATH or systemd", arg)
	}
	p.cfg.nbd.Addrs = append(p.cfg.nbd.Addrs, a)
	return nil
}

// setGlobs returns the setter of an option that lists patterns of what.
func setGlobs(what string, field func(*config) *[]string) func(*parser, string) error {
	return func(p *parser, arg string) error {
		globs := field(&p.cfg)
		for glob := range strings.SplitSeq(arg, ",") {
			if _, err := path.Match(glob, ""); err != nil || glob == "" {
				return refuse("Invalid pattern of %s '%s'", what, arg)
			}
			*globs = append(*globs, glob)
		}
		return nil
	}
}

// setFile returns the setter of an option that names a file.
func setFile(what string, field func(*config) *string) func(*parser, string) error {
	return func(p *parser, arg string) error {
		file, err := p.absolute(arg)
		if err != nil {
			return refuse("Invalid %s '%s': no path", what, arg)
		}
		*field(&p.cfg) = file
		return nil
	}
}

func (p *parser) setNBDTLS(arg string) error {
	switch arg {
	case "require":
		p.cfg.nbd.TLS.Require = true
	case "allow":
		p.cfg.nbd.TLS.Require = false
	default:
		return refuse("Invalid use of TLS '%s': must be require or allow", arg)
	}
	return nil
}

func (p *parser) setNBDConns(arg string) error {
	n, ok := parseNumber(arg, 1, 100_000)
	if !ok {
		return refuse("Invalid number of NBD connections '%s': must be an integer between 1 and 100000", arg)
	}
	p.cfg.nbd.MaxConns = int(n)
	return nil
}

// minNBDMemory is enough for four requests of the largest size.
const minNBDMemory = 128 << 20

func (p *parser) setNBDMemory(arg string) error {
	n, err := parseSize(arg)
	if err != nil {
		return err
	}
	if n < minNBDMemory {
		return refuse("Invalid size of NBD requests in flight '%s': must be at least 128M", arg)
	}
	p.cfg.nbd.MaxMemory = int64(n)
	return nil
}

func (p *parser) setNBDHandshake(arg string) error {
	n, ok := parseNumber(arg, 1, 3600)
	if !ok {
		return refuse("Invalid time of the NBD handshake '%s': must be an integer between 1 and 3600 (seconds)", arg)
	}
	p.cfg.nbd.HandshakeTimeout = time.Duration(n) * time.Second
	return nil
}

// checkNBD refuses incomplete TLS options, and a public address with neither required
// TLS nor --nbd-insecure. The node checks the sockets of systemd later, when it knows
// their addresses.
func checkNBD(c node.NBDConfig) error {
	t := c.TLS
	switch {
	case (t.Cert == "") != (t.Key == ""):
		return refuse("NBD over TLS needs both --nbd-tls-cert and --nbd-tls-key")
	case (t.CA != "" || t.Require) && t.Cert == "":
		return refuse("NBD over TLS needs --nbd-tls-cert and --nbd-tls-key")
	}
	if t.Require || c.Insecure {
		return nil
	}
	for _, addr := range c.Addrs {
		if addr.Public() {
			return refuse("NBD address %v can be reached from other machines, and without TLS everybody could read and write every volume: "+
				"use --nbd-tls=require with a certificate, or use --nbd-insecure", addr)
		}
	}
	return nil
}
