package external

import (
	"slices"
	"time"

	"sheepdog/sheep"
)

// A detector is this process's opinion of who is dead. Its times are of boottime.Now.
type detector struct {
	self    sheep.Incarnation
	node    string        // Config.Node
	maxStep time.Duration // the most silence that one own record proves

	current bool // an own record has come back, so later records are not history
	peers   map[sheep.Incarnation]*peer
}

// A peer is another member.
type peer struct {
	status
	silent  time.Duration // never more than the time since its last heartbeat was read
	counted int64         // silent is counted up to here
	alive   bool          // it has sent a heartbeat since this process became current
	dead    bool          // a later process of its node exists
}

func (p *peer) overdue() bool { return p.silent >= p.Timeout }

// observe takes note of a record that the roster has applied.
//
// Silence counts only while this process's own records come back. An outage of the service
// silences all members, and must not make the first one that returns expel the others.
func (d *detector) observe(r *roster, rec *record, now int64) {
	for inc, s := range r.Status {
		if p := d.peers[inc]; inc != d.self && (p == nil || p.Beat != s.Beat) {
			d.peers[inc] = &peer{status: s, counted: now, alive: d.current, dead: d.succeeds(s)}
		}
	}
	own := rec.From == d.self
	for inc, p := range d.peers {
		if _, member := r.Status[inc]; !member {
			delete(d.peers, inc)
			continue
		}
		p.dead = p.dead || slices.Contains(rec.Dead, inc)
		if own {
			p.silent += min(time.Duration(now-p.counted), d.maxStep)
			p.counted = now
		}
	}
	d.current = d.current || own
}

// succeeds reports whether this process has taken over the node of another member.
func (d *detector) succeeds(s status) bool { return d.node != "" && s.Node == d.node }

// predecessors returns the members whose node this process has taken over.
func (d *detector) predecessors() (incs []sheep.Incarnation) {
	for inc, p := range d.peers {
		if d.succeeds(p.status) {
			incs = append(incs, inc)
		}
	}
	return incs
}

// decided reports whether each member is known to live, or may be expelled.
func (d *detector) decided() bool {
	for _, p := range d.peers {
		if !p.alive && !p.dead && !p.overdue() {
			return false
		}
	}
	return d.current
}

// expulsions returns the members to expel. Only a joiner expels a dead member before its
// timeout, so that a restart costs one epoch.
func (d *detector) expulsions(joining bool) (xs []expulsion) {
	for inc, p := range d.peers {
		if p.overdue() || joining && p.dead {
			xs = append(xs, expulsion{inc, p.Beat})
		}
	}
	return xs
}
