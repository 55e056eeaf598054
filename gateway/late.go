package gateway

import (
	"fmt"
	"maps"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// late refuses changes that reach the owner of a VDI so late that their clients may have
// given them up and gone on through another gateway: they would replace what has been
// answered since. Its order guards it.
//
// A client that uses two gateways at once gives no request up before sheep.GiveUpAfter.
// A change is refused if the owner has served a request that reached another gateway so
// much later. A client may come back sooner on a new connection. It is announced then,
// and served when the other gateways have finished what they had forwarded. If one of
// them does not answer, its changes from before the announcement are doubtful: they are
// refused if the owner has served any later request.
//
// Requests for different data objects do not meet. What concerns the map of the VDI
// meets all requests.
type late struct {
	objects  [32]trace // of data objects, by their ids
	all      trace
	doubtful map[sheep.Incarnation]time.Time // gateways that did not answer: what arrived there before is doubtful
}

// admit takes note of a request that is about to be put in line, or refuses it with
// sheep.ErrOvertaken. A request that is part of another was admitted with that.
func (l *late) admit(by *sheep.Caller, id sheep.ObjectID, change bool) error {
	o := by.Arrival()
	t := &l.all
	if !id.Metadata() {
		t = &l.objects[uint64(id)%uint64(len(l.objects))]
	}
	if change && !by.Granted() {
		limit := o.Arrived.Add(sheep.GiveUpAfter)
		if o.Arrived.Before(l.doubtful[o.From]) {
			limit = o.Arrived
		}
		if last := t.others(o.From); last.After(limit) {
			return fmt.Errorf("change object %v, %v after a later request: %w", id, time.Since(last).Round(time.Millisecond), sheep.ErrOvertaken)
		}
	}
	t.add(o)
	if t != &l.all {
		l.all.add(o)
	}
	return nil
}

// A trace knows when the latest of some requests arrived from their clients.
type trace struct {
	from   sheep.Incarnation // the gateway that the latest one came through
	latest time.Time
	second time.Time // the latest that came through any other
}

func (t *trace) add(o sheep.Origin) {
	switch {
	case o.From == t.from && o.Arrived.After(t.latest):
		t.latest = o.Arrived
	case o.From == t.from:
	case o.Arrived.After(t.latest):
		t.from, t.latest, t.second = o.From, o.Arrived, t.latest
	case o.Arrived.After(t.second):
		t.second = o.Arrived
	}
}

// others returns when the latest request arrived that came through another gateway.
func (t *trace) others(from sheep.Incarnation) time.Time {
	if t.from != from {
		return t.latest
	}
	return t.second
}

// doubt makes the changes doubtful that arrived at a gateway before until. It forgets the
// gateways that are no members of the view any more: nothing is taken from them.
func (o *order) doubt(from sheep.Incarnation, until time.Time, view *cluster.View) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.late.doubtful, func(inc sheep.Incarnation, _ time.Time) bool {
		_, ok := view.Member(inc)
		return !ok
	})
	if o.late.doubtful == nil {
		o.late.doubtful = make(map[sheep.Incarnation]time.Time)
	}
	if until.After(o.late.doubtful[from]) {
		o.late.doubtful[from] = until
	}
}
