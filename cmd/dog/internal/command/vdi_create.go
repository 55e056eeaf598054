package command

import (
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/health"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/proto"
)

// maxHyperSize is the size of the largest hyper volume.
const maxHyperSize = 1 << 54

// vdiCreate creates a VDI. Too few zones cause only a warning, because nodes may join
// later.
func vdiCreate(ctx context.Context, s *session) error {
	if len(s.args) < 2 {
		return badUsage("Please specify the VDI size")
	}
	n, err := parseSize(s.args[1])
	if err != nil {
		return err
	}
	if s.opts.hyper && s.opts.shift != 0 {
		return fail(ExitFailure, "Don't specify both -y and -z options, please")
	}
	if s.opts.hyper && n > maxHyperSize {
		return badUsage("VDI size is too large")
	}
	shift, store := uint8(sheep.DefaultBlockShift), uint8(proto.StoreHyper)
	if !s.opts.hyper {
		store = proto.StorePlain
		if shift, err = s.blockShift(ctx); err != nil {
			return err
		}
	}
	if limit := uint64(proto.MaxMapEntries) << shift; n > limit && !s.opts.hyper {
		return badUsage("VDI size is larger than %s bytes, please use '-y' to create a hyper volume with size up to %s bytes"+
			" or use '-z' to create larger object size volume", s.size(limit), s.size(maxHyperSize))
	}
	copies, policy := s.opts.policy.Wire()
	body := proto.VDIBody{Size: units.WholeSectors(n), Copies: copies, CopyPolicy: policy, StorePolicy: store, BlockShift: s.opts.shift}
	var f filling
	if s.opts.prealloc {
		slots := (body.Size + 1<<shift - 1) >> shift
		f = filling{indexes: countUp(slots), n: slots, source: func(uint32) sheep.ObjectID { return 0 }}
	}
	id, err := s.createFilled(ctx, s.name(), body, f)
	if err != nil {
		return err
	}
	s.warnOfFewZones(ctx)
	s.printID(id, "VDI ID of newly created VDI: %x\n")
	return nil
}

// warnOfFewZones says if the zones cannot hold the policy of the new VDI. Scripts hear of it only
// if the VDI takes no writes, because C's dog says nothing.
func (s *session) warnOfFewZones(ctx context.Context) {
	info, _ := s.Info(ctx, "") // without it only -c is judged
	policy, _ := sheep.PolicyFromWire(info.Copies, info.CopyPolicy)
	if s.opts.hasPolicy {
		policy = s.opts.policy
	}
	switch program, have := s.app.env.Program, zones(s.nodes.Nodes); {
	case policy.Width() <= have:
	case !health.Writable(policy, info.Flags, have):
		s.warn("%s: the cluster has only %d zones, and %v needs %d: the VDI takes no writes; add nodes, or create it anew with another -c",
			program, have, policy, policy.Width())
	default:
		s.hint("%s: the cluster has only %d zones: the VDI will have less redundancy than %v until there are more", program, have, policy)
	}
}

// blockShift returns the block size shift of the new VDI: that of -z, or the cluster's
// default.
func (s *session) blockShift(ctx context.Context) (uint8, error) {
	if s.opts.shift != 0 {
		return s.opts.shift, nil
	}
	info, err := s.Info(ctx, "")
	if err != nil {
		return 0, failed(err, "Failed to create VDI %s: %s", s.name(), remote.Text(err))
	}
	if info.BlockShift < sheep.MinBlockShift || info.BlockShift > sheep.MaxBlockShift {
		return sheep.DefaultBlockShift, nil // not formatted: the cluster will say so
	}
	return info.BlockShift, nil
}

// printID prints the number of a VDI if -v is set.
func (s *session) printID(id sheep.VDIID, format string) {
	switch {
	case s.opts.verbose && s.opts.raw:
		s.print("%x\n", uint32(id))
	case s.opts.verbose:
		s.print(format, uint32(id))
	}
}

// zones returns how many zones have nodes that store data.
func zones(nodes []sheep.Node) int {
	seen := make(map[sheep.ZoneID]bool)
	for _, n := range nodes {
		if n.VNodes > 0 {
			seen[n.Zone] = true
		}
	}
	return len(seen)
}
