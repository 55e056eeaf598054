package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/listing"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/report"
)

// attachments returns who has the disks. It is for commands that C's dog has, too. A daemon
// that knows no attachments has none, nor has a cluster without a format.
func (s *session) attachments(ctx context.Context) (report.Attachments, error) {
	all, err := s.Attachments(ctx)
	if errors.Is(err, sheep.ErrNotSupported) || errors.Is(err, sheep.ErrWaitForFormat) {
		return nil, nil
	}
	return all, err
}

// clientsOf returns the clients that have one version of a disk. A snapshot has none.
func (s *session) clientsOf(ctx context.Context, name string, v remote.Version) ([]sheep.Attachment, error) {
	if !v.Working() {
		return nil, nil
	}
	all, err := s.attachments(ctx)
	if err != nil {
		return nil, openFailed(name, v, err)
	}
	return attached(all[name]), nil
}

// access returns who has the disk that the command names.
func (s *session) access(ctx context.Context) (sheep.DiskAccess, error) {
	if _, err := s.Lookup(ctx, s.name(), remote.Version{}); err != nil {
		return sheep.DiskAccess{}, failed(err, "Failed to find VDI %s: %s", s.name(), remote.Text(err))
	}
	all, err := s.Attachments(ctx, s.name())
	if err != nil {
		return sheep.DiskAccess{}, s.accessFailed(err)
	}
	return all[s.name()], nil
}

// accessFailed returns the failure of a request about attachments.
func (s *session) accessFailed(err error) *failure {
	if errors.Is(err, sheep.ErrNotSupported) || errors.Is(err, sheep.ErrVersion) {
		return fail(ExitFailure, "The cluster knows no attachments until all its nodes are upgraded: see '%s node list -v'", s.app.env.Program)
	}
	return requestFailed(err)
}

// attached returns the attachments whose clients have the disk.
func attached(a sheep.DiskAccess) []sheep.Attachment {
	return slices.DeleteFunc(slices.Clone(a.Attachments), func(a sheep.Attachment) bool { return !a.State.Holds() })
}

// holder returns the word by which the cluster knows a client or a machine.
func (s *session) holder(ctx context.Context, arg string) (string, error) {
	if strings.Contains(arg, "@") {
		return arg, nil
	}
	return s.machine(ctx, arg)
}

// machine returns the address of a machine, which arg gives by its address or its name. Of
// several addresses it takes the one that a node has.
func (s *session) machine(ctx context.Context, arg string) (string, error) {
	addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", arg) // an address stands for itself
	if err != nil {
		return "", fail(ExitFailure, "Unknown machine '%s': say a host name or an address", arg)
	}
	var words []string
	for _, addr := range addrs {
		addr = addr.Unmap().WithZone("")
		if slices.ContainsFunc(s.nodes.Nodes, func(n sheep.Node) bool { return n.Addr.Addr() == addr }) {
			return addr.String(), nil
		}
		words = append(words, addr.String())
	}
	// A node knows the clients on its loopback by its own address.
	if addr := addrs[0].Unmap(); len(addrs) > 1 || !addr.IsGlobalUnicast() && !addr.IsLinkLocalUnicast() {
		return "", fail(ExitFailure, "%s is no address of one machine: say the one by which the nodes know it", strings.Join(words, ", "))
	}
	return words[0], nil
}

// holderText returns the holders of a view for a message.
func holderText(a listing.Access) string { return cmp.Or(strings.Join(a.Words(), ", "), "nobody") }

// fenced says that a holder is on the blocklist of a disk, and how to undo that.
func (s *session) fenced(name, holder string) string {
	return fmt.Sprintf("%s cannot change %s any more; %s admits it again.", holder, name, s.commandLine("vdi blocklist clear", name, holder))
}

// commandLine returns a command of dog, in quotes, for a message that advises it.
func (s *session) commandLine(words ...string) string {
	return "'" + join(s.app.env.Program, join(words...)) + "'"
}
