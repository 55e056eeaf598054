package command

import (
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/proto"
)

// vdiResize makes a VDI larger.
func vdiResize(ctx context.Context, s *session) error {
	if len(s.args) < 2 {
		return badUsage("Please specify the new size for the VDI")
	}
	n, err := parseSize(s.args[1])
	if err != nil {
		return err
	}
	n = units.WholeSectors(n)
	h, err := s.open(ctx, s.name(), remote.Version{})
	if err != nil {
		return err
	}
	limit := uint64(proto.MaxMapEntries) << min(h.BlockShift, sheep.MaxBlockShift)
	switch {
	case h.Hyper() && n > maxHyperSize:
		return badUsage("New VDI size is too large This volume's max size is %d", uint64(maxHyperSize))
	case !h.Hyper() && n > limit:
		return badUsage("New VDI size is too large. This volume's max size is %d", limit)
	case n < h.Size:
		return badUsage("Shrinking VDIs is not implemented")
	}
	disk, err := s.disk(ctx, s.name(), remote.Version{})
	if err != nil {
		return err
	}
	defer disk.Close(ctx) // has nothing to flush
	if err := disk.Resize(ctx, n); err != nil {
		return diskFailed(err, h, "Failed to write object %v: %s")
	}
	return nil
}
