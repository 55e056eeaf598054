package recovery

import (
	"fmt"
	"maps"
	"sync"

	"sheepdog/sheep"
)

// A plan writes the inode of a new VDI before the cluster's table has that VDI. Until the
// plan ends, only its requests carry the policy. The cluster's default must not stand in for
// it: a holder would refuse the plan's writes, purge its copy, or never fetch one.

// plannedRefs holds what requests have said about the objects of planned VDIs.
type plannedRefs struct {
	mu       sync.Mutex
	policies map[sheep.VDIID]sheep.Policy // guarded by mu; of the metadata of each VDI
}

// planned reports whether the open plan is creating the VDI of id.
func (r *Recoverer) planned(id sheep.ObjectID) bool {
	if _, known := r.cluster.Ref(id); known {
		return false
	}
	o, _ := r.cluster.Owner(id.VDI())
	return o.Plan
}

// learnPolicy adopts the policy of a request for an object of a planned VDI. It forgets
// the policies of earlier plans.
func (r *Recoverer) learnPolicy(ref sheep.Ref) {
	if ref.Policy.Width() == 0 || !ref.ID.Metadata() || !r.planned(ref.ID) {
		return
	}
	r.told.mu.Lock()
	defer r.told.mu.Unlock()
	maps.DeleteFunc(r.told.policies, func(v sheep.VDIID, _ sheep.Policy) bool { return !r.planned(sheep.InodeObject(v)) })
	r.told.policies[ref.ID.VDI()] = ref.Policy
}

// ref returns the policy and size of an object, for epoch e.
func (r *Recoverer) ref(id sheep.ObjectID, e sheep.Epoch) sheep.Ref {
	ref, known := r.cluster.Ref(id)
	ref.Epoch = e
	if !known && id.Metadata() {
		r.told.mu.Lock()
		defer r.told.mu.Unlock()
		if p, ok := r.told.policies[id.VDI()]; ok {
			ref.Policy = p
		}
	}
	return ref
}

// awaitPlans returns sheep.ErrAgain if one of the objects belongs to a planned VDI. Until
// that plan ends, this node cannot tell whether it has to hold the object.
func (r *runner) awaitPlans(ids []sheep.ObjectID) error {
	for _, id := range ids {
		if id.Metadata() && r.planned(id) {
			return fmt.Errorf("VDI %v is being created: %w", id.VDI(), sheep.ErrAgain)
		}
	}
	return nil
}
