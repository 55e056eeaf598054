package scrub

import (
	"cmp"
	"context"
	"errors"
	"math/bits"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/proto"
)

func (s *Scrubber) coded(id sheep.ObjectID) bool {
	ref, _ := s.cluster.Ref(id)
	return ref.Policy.Erasure()
}

// strips is object for an erasure-coded object. One check is enough, because the primary
// fences the writer first. An object that waits for absent nodes is left to recovery.
func (s *Scrubber) strips(ctx context.Context, view *cluster.View, id sheep.ObjectID) uint32 {
	m, err := s.node.CheckStrips(ctx, id)
	switch {
	case err != nil && (ctx.Err() != nil || sheep.NextEpoch.MayCure(err)):
		return 0
	case err != nil || m.Result == proto.ResultIO:
		s.log.Error("strips are damaged and could not be rebuilt: dog vdi check", "oid", id, "epoch", view.Epoch, "err", cmp.Or(err, errors.New(m.Reason)))
		return s.compared(id, true, false)
	case m.Result != proto.ResultSuccess || !m.Exists:
		return 0
	case m.Rebuilt == 0:
		return s.compared(id, false, false)
	}
	s.log.Warn("strips were damaged and are rebuilt", "oid", id, "epoch", view.Epoch, "strips", bits.OnesCount32(m.Rebuilt))
	return s.compared(id, true, true)
}
