package command

import (
	"context"
	"fmt"
	"os"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/rpc/proto"
)

// The releases of C Sheepdog whose files dog converts.
const (
	release07 = "v0.7"
	release08 = "v0.8"
)

func upgradeOptions() []option {
	return []option{
		valued("o", "orig-version", "the release that wrote the file: v0.7 or v0.8", func(o *options, s string) error {
			if s != release07 && s != release08 {
				return fail(ExitFailure, "unknown original version: %s", s).and("valid versions are v0.7 or v0.8")
			}
			o.release = s
			return nil
		}),
	}
}

// converter returns a command that converts one file into another. It replaces the target
// atomically, so both may be the same file.
func converter(convert func(*session, []byte) ([]byte, error)) func(context.Context, *session) error {
	return func(_ context.Context, s *session) error {
		if len(s.args) < 2 {
			return badUsage("please specify destination file path")
		}
		b, err := os.ReadFile(s.args[0])
		if err != nil {
			return fail(ExitSystem, "%v", err)
		}
		if b, err = convert(s, b); err != nil {
			return err
		}
		return writeFile(s.args[1], b)
	}
}

// upgradeConfig converts the config of a store. Versions 2 and 4 lack the block size shift.
func upgradeConfig(_ *session, b []byte) ([]byte, error) {
	c, err := proto.DecodeStoreConfig(b)
	if err != nil {
		return nil, badUsage("original config file has invalid size: %d", len(b))
	}
	if c.Version != 2 && c.Version != 4 {
		return nil, badUsage("unknown version config file: %x", c.Version)
	}
	c.Version, c.BlockShift = proto.StoreVersion, sheep.DefaultBlockShift
	return c.Append(nil), nil
}

// upgradeEpoch converts an epoch file. A node entry of 0.7 is the tail of today's.
func upgradeEpoch(s *session, b []byte) ([]byte, error) {
	const nodeSize07, timeSize = 56, 8
	size := proto.NodeSize
	switch s.opts.release {
	case "":
		return nil, badUsage("please specify original version of epoch file")
	case release07:
		size = nodeSize07
	}
	if len(b)%size != timeSize {
		return nil, fail(ExitSystem, "invalid epoch log file size")
	}
	var padded []byte
	for ; len(b) > timeSize; b = b[size:] {
		padded = append(append(padded, make([]byte, proto.NodeSize-size)...), b[:size]...)
	}
	nodes, began, err := proto.DecodeEpochLog(append(padded, b...))
	if err != nil {
		return nil, fail(ExitSystem, "%v", err)
	}
	s.print("number of vnodes of each nodes:\n")
	for _, n := range nodes {
		s.print("\t%s == %d\n", nodeText(n), n.VNodes)
	}
	s.print("please supply the above numbers to sheeps with -V option\n")
	return proto.AppendEpochLog(nil, nodes, began), nil
}

// upgradeInode converts the inode of a working VDI. Old inodes end after the map and count
// no references, so the result has no ancestry.
func upgradeInode(s *session, b []byte) ([]byte, error) {
	const maxTail = 8 // 0.8 has the B-tree counter and padding after the map
	if s.opts.release == "" {
		return nil, fail(ExitFailure, "please specify original version of inode file")
	}
	h, err := proto.DecodeInodeHeader(b)
	switch {
	case err != nil || len(b) < proto.MapEnd || len(b) > proto.MapEnd+maxTail:
		return nil, fail(ExitSystem, "original inode file has invalid size: %d", len(b))
	case h.Snapshot():
		return nil, fail(ExitFailure, "snapshot cannot be converted")
	case h.Hyper():
		return nil, fail(ExitFailure, "hyper volume cannot be converted")
	}
	h.SnapID, h.Parent, h.BTreeCounter = 0, 0, 0
	clear(h.Unused[:]) // held the numbers of the children
	return slices.Concat(h.Append(nil), b[proto.MapOffset:proto.MapEnd], make([]byte, sheep.InodeSize-proto.MapEnd)), nil
}

// upgradeObjectLocation prints the node that holds an object's first copy in an epoch.
func upgradeObjectLocation(_ context.Context, s *session) error {
	if len(s.args) < 2 {
		return badUsage("please specify object id in hex format")
	}
	if err := parseOID(&s.opts, s.args[1]); err != nil {
		return err
	}
	n, err := firstHolder(s.args[0], s.opts.oid)
	if err != nil {
		return fail(ExitSystem, "failed to read epoch file %s: %v", s.args[0], err).
			and("failed to construct vnode info from epoch file %s", s.args[0])
	}
	s.print("%s\n", nodeText(n))
	return nil
}

func firstHolder(epochFile string, id sheep.ObjectID) (sheep.Node, error) {
	b, err := os.ReadFile(epochFile)
	if err != nil {
		return sheep.Node{}, err
	}
	nodes, _, err := proto.DecodeEpochLog(b)
	if err != nil {
		return sheep.Node{}, err
	}
	ring := placement.NewRing(nodes)
	if ring.Zones() == 0 {
		return sheep.Node{}, fmt.Errorf("none of its %d nodes stores objects", len(nodes))
	}
	return ring.Nodes()[ring.Place(id, 1)[0]], nil
}
