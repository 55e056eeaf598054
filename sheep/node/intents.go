package node

import "time"

// ageIntentsEvery is the time without a write after which an object may leave a large intent log.
const ageIntentsEvery = time.Minute

// ageIntents shrinks the intent log, but only while the cluster serves and is healed. At any
// other time recovery may have yet to read the log.
func (n *node) ageIntents() {
	v := n.cluster.View()
	if v.Serving() == nil && v.Complete() && n.recovery.AllUpToDate(v.Epoch) && n.cluster.Lease() == nil {
		n.store.AgeIntents()
	}
}
