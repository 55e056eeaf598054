package gossip

import (
	"sync"

	"github.com/hashicorp/raft"
)

// A commitNotifier speeds up delivery at the followers. Raft sends them the commit index
// only with the next entry, or after CommitTimeout. So the notifier logs a barrier. All
// commits during one barrier share the next one.
type commitNotifier struct {
	mu      sync.Mutex
	running bool // guarded by mu
	again   bool // guarded by mu
}

// notify sends the current commit index to the followers. It does not wait.
func (n *commitNotifier) notify(r *raft.Raft) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.running {
		n.again = true
		return
	}
	n.running = true
	go n.run(r) // ends when Raft has answered, which it does when it stops, too
}

func (n *commitNotifier) run(r *raft.Raft) {
	for {
		err := r.Barrier(applyTimeout).Error()
		n.mu.Lock()
		if !n.again || err != nil {
			n.running, n.again = false, false
			n.mu.Unlock()
			return
		}
		n.again = false
		n.mu.Unlock()
	}
}
