package remote

import (
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/proto"
)

// Policies holds the policy of each VDI, deleted ones included. An object has the policy
// of the VDI that wrote it, so the objects in one map may differ after an alter-copy.
type Policies map[sheep.VDIID]sheep.Policy

// Policies returns the policies of all VDIs that the entry knows.
func (c *Cluster) Policies(ctx context.Context) (Policies, error) {
	states, err := c.States(ctx)
	if err != nil {
		return nil, err
	}
	all := make(Policies, len(states))
	for _, s := range states {
		if p, err := sheep.PolicyFromWire(s.Copies, s.CopyPolicy); err == nil {
			all[s.VDI] = p
		}
	}
	return all, nil
}

// Of returns the policy of an object that the VDI h refers to. If the object's own VDI is
// unknown, h stands in for it.
func (p Policies) Of(id sheep.ObjectID, h *proto.InodeHeader) sheep.Policy {
	policy, known := p[id.VDI()]
	if !known {
		policy, _ = h.Policy() // a malformed header gives no holders
	}
	return sheep.VDI{Policy: policy}.Ref(id).Policy
}
