package local

import (
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/rpc/proto"
)

// FormatNode writes the file node_config, which chooses the store driver of a stopped
// node. It contacts no daemon and never replaces an existing file.
func FormatNode(_ context.Context, s *cli.Session) error {
	if len(s.Args) < 2 {
		return cli.BadUsage("specify store format")
	}
	dir, store := s.Args[0], s.Args[1]
	if store != "plain" && store != "tree" {
		return cli.Fail(cli.ExitSystem, "expected store format: plain, tree")
	}
	path := filepath.Join(dir, "node_config")
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o640)
	if errors.Is(err, fs.ErrExist) {
		return cli.Fail(cli.ExitSystem, "config file already exists: %s", path)
	}
	if err != nil {
		return cli.Fail(cli.ExitSystem, "failed to create a config file (%s): %v", path, errors.Unwrap(err))
	}
	record := make([]byte, proto.StoreNameSize)
	copy(record, store)
	_, err = f.Write(record)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return cli.Fail(cli.ExitSystem, "failed to create a config file (%s): %v", path, errors.Join(err, os.Remove(path)))
	}
	return nil
}

// DumpInode prints the inode in a local file.
func DumpInode(_ context.Context, s *cli.Session) error {
	b, err := os.ReadFile(s.Args[0])
	if err != nil {
		return cli.Fail(cli.ExitSystem, "%v", err)
	}
	if len(b) != sheep.InodeSize {
		return cli.Fail(cli.ExitFailure, "%s is no inode: it has %d bytes, not %d", s.Args[0], len(b), sheep.InodeSize)
	}
	h, err := proto.DecodeInodeHeader(b)
	if err != nil {
		return cli.Fail(cli.ExitFailure, "%s: %v", s.Args[0], err)
	}
	s.Result(inodeSummary{
		h.Name, h.Tag, h.SnapID, admin.ID(h.VDI), admin.ID(h.Parent), h.Size, h.VMStateSize, h.Copies, h.CopyPolicy, h.BlockShift, h.Hyper(),
		proto.TimeFromWire(h.CreateTime).UTC().Truncate(time.Second),
	})
	s.Print("name: %s\ntag: %s\ncreate_time: %x\nsnap_ctime: %x\nvm_clock_nsec: %x\n", h.Name, h.Tag, h.CreateTime, h.SnapTime, h.VMClock)
	s.Print("vdi_size: %d\nvm_state_size: %d\ncopy_policy: %d\nstore_policy: %d\n", h.Size, h.VMStateSize, h.CopyPolicy, h.StorePolicy)
	s.Print("nr_copies: %d\nblock_size_shift: %d\nsnap_id: %d\nvdi_id: %x\n", h.Copies, h.BlockShift, h.SnapID, uint32(h.VDI))
	s.Print("parent_vdi_id: %x\nbtree_counter: %d\ndata_vdi_id:\n", uint32(h.Parent), h.BTreeCounter)
	owners := words(b[proto.MapOffset:proto.MapEnd])
	for i, owner := range owners {
		if owner != 0 && !h.Hyper() {
			s.Print("%d: %x\n", i, owner)
		}
	}
	s.Print("gref:\n")
	refs := words(b[proto.GRefOffset:])
	for i, owner := range owners {
		if generation, count := refs[2*i], refs[2*i+1]; generation != 0 || count != 0 {
			s.Print("%d: %x, %d, %d\n", i, owner, int32(generation), int32(count))
		}
	}
	return nil
}

// words decodes b as little-endian 32-bit numbers.
func words(b []byte) []uint32 {
	w := make([]uint32, len(b)/4)
	for i := range w {
		w[i] = binary.LittleEndian.Uint32(b[4*i:])
	}
	return w
}

// An inodeSummary is the JSON form of an inode's header.
type inodeSummary struct {
	Name        string    `json:"name"`
	Tag         string    `json:"tag"`
	SnapshotID  uint32    `json:"snapshot_id"`
	ID          admin.ID  `json:"vdi_id"`
	Parent      admin.ID  `json:"parent_vdi_id"`
	Size        uint64    `json:"size"`
	VMStateSize uint64    `json:"vm_state_size"`
	Copies      uint8     `json:"copies"`
	CopyPolicy  uint8     `json:"copy_policy"`
	BlockShift  uint8     `json:"block_size_shift"`
	Hyper       bool      `json:"hyper"`
	Created     time.Time `json:"created"`
}
