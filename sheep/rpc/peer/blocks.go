package peer

import (
	"context"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/base/delta"
	"sheepdog/sheep/rpc/proto"
)

// Blocks returns the digests of the blocks in which to's copy may differ from the one that q
// describes. It needs feature level 3.
func (p *Peers) Blocks(ctx context.Context, to Peer, ref sheep.Ref, q proto.BlockQuery) (d proto.BlockDigests, err error) {
	into := make([]byte, proto.BlockDigestsPrefix+delta.All.DigestsSize(ref.Size))
	data, err := p.do(ctx, to, proto.OpPeerBlocks, ref.Epoch, proto.PeerBodyOf(ref), q.Append(nil), into)
	if err == nil {
		d, err = proto.DecodeBlockDigests(data)
	}
	if err != nil {
		return d, fmt.Errorf("digests of object %v on %v: %w", ref.ID, to.Node, err)
	}
	return d, nil
}
