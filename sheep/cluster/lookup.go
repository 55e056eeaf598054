package cluster

import "sheepdog/sheep"

// Index returns the index of the last entry that this node has applied.
func (c *Cluster) Index() uint64 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.state.Index()
}

// VDI returns the table's entry of a VDI, which may be a deleted one. It does not
// allocate.
func (c *Cluster) VDI(id sheep.VDIID) (sheep.VDI, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.state.VDI(id)
}

// Ref returns the policy and size of an object. If the table lacks the object's VDI, Ref
// returns the cluster's defaults, and known is false. An attribute is always known: its
// id holds the hash of a name, which need not be the number of a VDI.
func (c *Cluster) Ref(id sheep.ObjectID) (ref sheep.Ref, known bool) {
	v, ok := c.VDI(id.VDI())
	if !ok {
		s := c.View().Settings
		v = sheep.VDI{Policy: s.Policy(), BlockShift: s.BlockShift}
	}
	return v.Ref(id), ok || id.Kind() == sheep.KindAttr
}
