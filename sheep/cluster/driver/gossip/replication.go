package gossip

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// AppendEntries implements raft.Transport. It only ever delays, repeats or drops a request,
// as a network may. So Raft's guarantees hold.
//
// Raft doubles its pause after each failure to replicate, up to 10 s, and a follower that
// returns would have to wait for that. So AppendEntries repeats the request itself.
func (t *guardedTransport) AppendEntries(id raft.ServerID, to raft.ServerAddress, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
	if q.PrevLogEntry == 0 && q.LeaderCommitIndex == 0 && len(q.Entries) == 0 {
		return t.heartbeat(id, to, q, a)
	}
	for {
		err := t.send(id, to, q, a)
		if _, leads := t.follower(id, q.Term); err == nil || !leads || !t.pause(t.election/5) {
			return err
		}
	}
}

// heartbeat sends a heartbeat of Raft. The leader needs those of the voters for its own
// lease. Another follower needs only one in each election timeout, and Raft sends it seven.
// So it gets two, at the same moments as the other followers: the leader then wakes up once for all.
func (t *guardedTransport) heartbeat(id raft.ServerID, to raft.ServerAddress, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
	if s, leads := t.follower(id, q.Term); leads && s.Suffrage != raft.Voter {
		t.pause(t.election/2 - time.Since(t.began)%(t.election/2))
	}
	return t.send(id, to, q, a)
}

// send makes one attempt. A leader whose disk hangs stops its heartbeats here, so that the
// others elect a new one. Raft alone would keep sending them while nothing can be logged.
func (t *guardedTransport) send(id raft.ServerID, to raft.ServerAddress, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
	if err := t.mayLead(); err != nil {
		return err
	}
	return t.NetworkTransport.AppendEntries(id, t.at(id, to), q, a)
}

// pause waits for d, and returns false if the driver ends first.
func (t *guardedTransport) pause(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-t.stopped:
		return false
	}
}

// follower returns a server of Raft's configuration, if this node leads in the term.
func (d *Driver) follower(id raft.ServerID, term uint64) (raft.Server, bool) {
	if d.ended() != nil || d.raft.State() != raft.Leader || d.raft.CurrentTerm() != term {
		return raft.Server{}, false
	}
	servers := d.servers()
	if i := slices.IndexFunc(servers, func(s raft.Server) bool { return s.ID == id }); i >= 0 {
		return servers[i], true
	}
	return raft.Server{}, false
}
