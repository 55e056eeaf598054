package gateway

import (
	"fmt"
	"maps"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// late refuses a change that its client may have given up and repeated through another
// gateway. Such a change would overwrite newer data. order.mu guards it.
//
// A client that uses two gateways at once gives no request up before sheep.GiveUpAfter. So
// the owner refuses a change once it has served a request that reached another gateway
// that much later.
//
// A client may come back sooner on a new connection. The owner then serves it only after
// the other gateways have settled what they had forwarded. If a gateway does not answer,
// its older changes are unsettled: any later request makes the owner refuse them.
//
// A change of a data object conflicts with the requests in its bucket of objects. A change
// of metadata conflicts with all requests. Reads of metadata do not count, because monitors
// send them through every gateway.
type late struct {
	objects   [32]arrivals // of data objects, by their ids
	all       arrivals
	changes   arrivals                        // of the changes that clients have made to data or to the map
	unsettled map[sheep.Incarnation]time.Time // by gateway: changes that arrived there earlier are unsettled
}

// admit records the arrival of a request, or refuses it with sheep.ErrOvertaken. It never
// refuses a part of an admitted request.
func (l *late) admit(by *sheep.Caller, id sheep.ObjectID, change bool) error {
	if !change && id.Metadata() {
		return nil
	}
	o := by.Arrival()
	t := &l.all
	if !id.Metadata() {
		t = &l.objects[uint64(id)%uint64(len(l.objects))]
	}
	if change && !by.Granted() {
		limit := o.Arrived.Add(sheep.GiveUpAfter)
		if o.Arrived.Before(l.unsettled[o.From]) {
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
	if k := id.Kind(); change && by.IsClient() && (k == sheep.KindData || k == sheep.KindInode) {
		l.changes.add(o)
	}
	return nil
}

// lastChange returns the latest arrival of a client's change at any gateway but from.
func (o *order) lastChange(from sheep.Incarnation) time.Time {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.late.changes.others(from)
}

// arrivals remembers the latest arrival times at two different gateways.
type arrivals struct {
	from   sheep.Incarnation // the gateway that the latest one came through
	latest time.Time
	second time.Time // the latest arrival at any other gateway
}

func (t *arrivals) add(o sheep.Origin) {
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

// others returns the latest arrival time at any gateway but from.
func (t *arrivals) others(from sheep.Incarnation) time.Time {
	if t.from != from {
		return t.latest
	}
	return t.second
}

// markUnsettled marks the changes that arrived at a gateway before until. It forgets the
// gateways that have left, because the server accepts nothing from them.
func (o *order) markUnsettled(from sheep.Incarnation, until time.Time, view *cluster.View) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.late.unsettled, func(inc sheep.Incarnation, _ time.Time) bool {
		_, ok := view.Member(inc)
		return !ok
	})
	if o.late.unsettled == nil {
		o.late.unsettled = make(map[sheep.Incarnation]time.Time)
	}
	if until.After(o.late.unsettled[from]) {
		o.late.unsettled[from] = until
	}
}
