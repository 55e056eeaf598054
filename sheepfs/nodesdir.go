package sheepfs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/listing"
	"sheepdog/sheep/base/units"
)

// nodesDir is the nodes: all in two tables, and each in a directory.
func (t *FS) nodesDir() *dir {
	return t.dir("node", []fixed{
		t.reader("node", "list", t.asking(nodeList)),
		t.reader("node", "info", t.asking(nodeInfo)),
	}, dirOps{find: t.findNode, list: t.nodeNames})
}

// nodeNames returns the nodes as host:port.
func (t *FS) nodeNames(ctx context.Context) (names []string, _ error) {
	c := t.cluster()
	defer c.Close()
	nodes, err := c.Nodes().List(ctx)
	for _, n := range nodes {
		names = append(names, n.String())
	}
	return names, err
}

// nodeCalled returns the node with the name.
func nodeCalled(ctx context.Context, c *admin.Client, name string) (admin.Node, error) {
	nodes, err := c.Nodes().List(ctx)
	if i := slices.IndexFunc(nodes, func(n admin.Node) bool { return n.String() == name }); i >= 0 {
		return nodes[i], nil
	}
	return admin.Node{}, cmp.Or(err, refuse(syscall.ENOENT, "no node %q", name))
}

// findNode returns the directory of a node.
func (t *FS) findNode(ctx context.Context, name string) (*dir, error) {
	c := t.cluster()
	defer c.Close()
	if _, err := nodeCalled(ctx, c, name); err != nil {
		return nil, err
	}
	path := "node/" + name
	about := func(file string, show func(context.Context, *admin.Client, admin.Node) (string, error)) fixed {
		return t.reader(path, file, t.asking(func(ctx context.Context, c *admin.Client) (string, error) {
			n, err := nodeCalled(ctx, c, name)
			if err != nil {
				return "", err
			}
			return show(ctx, c, n)
		}))
	}
	return t.dir(path, []fixed{
		about("info", oneNodeInfo),
		about("stat", oneNodeStat),
		about("recovery", oneNodeRecovery),
		about("md", oneNodeDrives),
	}, dirOps{}), nil
}

// nodeList is what dog node list prints.
func nodeList(ctx context.Context, c *admin.Client) (string, error) {
	nodes, err := c.Nodes().List(ctx)
	var b strings.Builder
	for _, n := range nodes {
		b.WriteString(listing.Node(n))
	}
	return listing.Nodes + b.String(), err
}

// nodeInfo is what dog node info prints. It leaves out the nodes and the volumes that do not answer.
func nodeInfo(ctx context.Context, c *admin.Client) (string, error) {
	capacity, err := c.Nodes().Capacity(ctx)
	if len(capacity.Nodes) == 0 {
		return "", err
	}
	return listing.Spaces + listing.Capacity(capacity), nil
}

func oneNodeInfo(ctx context.Context, c *admin.Client, n admin.Node) (string, error) {
	s, err := c.Nodes().SpaceOf(ctx, n)
	second := "none"
	if n.IOAddr.IsValid() {
		second = sheep.FormatAddr(n.IOAddr)
	}
	return fmt.Sprintf("Id: %d\nAddress: %v\nI/O address: %s\nV-Nodes: %d\nZone: %d\nSize: %s\nUsed: %s\nAvail: %s\nUse%%: %d%%\n",
		n.ID, n, second, n.VNodes, n.Zone, units.Human(s.Size), units.Human(s.Used), units.Human(s.Free), s.Percent()), err
}

func oneNodeStat(ctx context.Context, c *admin.Client, n admin.Node) (string, error) {
	s, err := c.Nodes().Stat(ctx, n.Addr())
	return listing.StatHead + listing.Requests("Client", s.Client) + listing.Requests("Peer", s.Peer), err
}

func oneNodeRecovery(ctx context.Context, c *admin.Client, n admin.Node) (string, error) {
	r, err := c.Recovery().Of(ctx, n)
	if err != nil || !r.Active() {
		return listing.Recoveries, err
	}
	return listing.Recoveries + listing.Recovery(r), nil
}

func oneNodeDrives(ctx context.Context, c *admin.Client, n admin.Node) (string, error) {
	drives, err := c.Drives().List(ctx, n.Addr())
	var b strings.Builder
	for _, d := range drives {
		b.WriteString(listing.Drive(d))
	}
	return listing.Drives + b.String(), err
}
