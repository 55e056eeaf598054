package cluster

import (
	"fmt"
	"slices"
	"strings"

	"sheepdog/sheep"
)

// A state is everything that the members agree on after some entry. Only apply changes it.
// apply must depend on nothing but the state and the entry: a clock or the iteration order
// of a map would make the members diverge.
type state struct {
	index     uint64 // of the last entry
	status    Status
	level     Level
	started   bool // the status has been OK since the last restart
	stopping  bool // shuts down when the open plans are done
	quieting  bool // shuts down when all gateways are quiet
	settings  Settings
	epoch     sheep.Epoch
	epochTime int64
	forced    sheep.Epoch
	healed    sheep.Epoch  // the newest epoch that all its members were complete for
	nodes     []sheep.Node // of epoch
	deaths    []death      // since the last healed epoch
	spans     []span       // of the epochs since then
	moved     bool         // see noteMoves

	// inStep is set if the last entry had More. The end of the step begins an epoch.
	inStep bool

	lineage    Lineage // until the cluster has started, that of its stores
	remembered Lineage // until then, that of the previous run as the log has it

	departures  departures
	former      previousRun
	recoveryOff bool
	healing     healing
	deadlines   deadlines
	uncached    vdiSet // object caches must leave these alone
	lostInCache vdiSet // their unacknowledged write loss began with a ticket
	limits      Limits
	attachments AttachmentTable
	members     []*member // in the order of their joins
	waiting     []Entry   // joins that wait for the end of a cluster that shuts down
	vdis        vdiTable
	owners      map[sheep.VDIID]owner
	plans       []*plan // in the order of the log
}

// A member is a daemon that has joined and not left.
type member struct {
	inc      sheep.Incarnation
	node     sheep.Node // VNodes as given
	fixed    bool       // VNodes were given by the operator
	level    Level      // of its build
	joined   uint64
	owed     uint32 // VDIs that it has still to contribute
	complete sheep.Epoch
	proposed dedupWindow
	quiet    bool // its gateway serves clients no more
	durable  bool // it has no deferred writes and takes none

	position uint64 // of its store's lineage when it joined
	behind   bool   // see behindLog

	intactIn sheep.Epoch // its store had left in order, and was up to date in this epoch; or 0
	closedIn sheep.Epoch // it is about to leave so; or 0
}

// effects tell the runtime what an entry has changed.
type effects struct {
	view     bool // anything that a View shows, but for VDIs
	epoch    bool // there is a new epoch
	format   bool
	shutdown bool // all nodes are to end their service
	refused  []refusal
	owners   []ownerChange
	fenced   []sheep.VDIID // see fences
	turns    []turn        // open plans whose executors are to start
	done     []planDone
	reply    *reply // to the proposer of a message

	firstMark bool // a store has marked the current run for the first time
}

// A refusal rejects a join. Every member computes it, and only the refused node acts on
// it.
type refusal struct {
	member sheep.Incarnation
	reason error
}

// A reply is the result of a message. It never travels: the proposer computes it from its
// own copy of the log.
type reply struct {
	member    sheep.Incarnation
	seq       uint64
	err       error
	ownership Ownership // of the VDI that the message was about, after it
	plan      bool      // the message was a plan; its outcome comes later
}

func newState() *state {
	return &state{status: Wait, vdis: newVDITable(), owners: map[sheep.VDIID]owner{}, healing: newHealing()}
}

// apply applies the next entry. It ignores old and malformed entries, as every other
// member does.
func (s *state) apply(e Entry) effects {
	var fx effects
	if e.Index <= s.index {
		return fx
	}
	s.index = e.Index
	inStep := s.inStep
	s.inStep = false
	if inStep && e.Kind == EntryMessage && s.status == OK {
		s.beginEpoch(e.Time, &fx) // the step is cut short; a message must not apply in an epoch with dead members
	}
	switch e.Kind {
	case EntryJoin:
		s.join(e, &fx)
	case EntryLeave:
		s.leave(e, &fx)
	case EntryMessage:
		s.message(e, &fx)
	}
	s.inStep = s.inStep || inStep && e.More
	if inStep && s.status == OK && !fx.epoch && !s.inStep {
		s.beginEpoch(e.Time, &fx) // the join that ended the step was refused
	}
	return fx
}

// message applies a member's proposal, unless it is a repetition. It ignores the proposal
// of a member that has left, so an expelled process can decide nothing.
func (s *state) message(e Entry, fx *effects) {
	m := s.member(e.Member)
	if m == nil {
		return
	}
	seq, msg, err := decodeMessage(e.Data)
	if err != nil || !m.proposed.add(seq) {
		return
	}
	fx.reply = &reply{member: m.inc, seq: seq}
	fx.reply.err = msg.apply(s, m, &e, fx)
}

func (s *state) member(inc sheep.Incarnation) *member {
	for _, m := range s.members {
		if m.inc == inc {
			return m
		}
	}
	return nil
}

// serving returns the error of requests that need a running cluster.
func (s *state) serving() error {
	v := View{Status: s.status, Epoch: s.epoch}
	return v.Serving()
}

// beginEpoch begins an epoch with the current members. None of them is complete for it
// yet.
func (s *state) beginEpoch(time int64, fx *effects) {
	s.epoch++
	s.epochTime = time
	present := s.present()
	s.noteMoves(present)
	s.nodes = present
	s.noteZones()
	for _, m := range s.members {
		m.complete = 0
	}
	s.beginRun()
	fx.epoch, fx.view = true, true
}

// present returns the nodes of the members, sorted, with effective vnodes.
func (s *state) present() []sheep.Node {
	nodes := make([]sheep.Node, len(s.members))
	for i, m := range s.members {
		nodes[i] = m.node
	}
	return effective(nodes, s.healing.drained, s.settings)
}

func hasStorage(nodes []sheep.Node) bool {
	return slices.ContainsFunc(nodes, func(n sheep.Node) bool { return n.VNodes > 0 })
}

// String prints the effects as the scripts of the tests show them.
func (fx effects) String() string {
	var out []string
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	for _, r := range fx.refused {
		add("refused %x: %v", uint64(r.member), r.reason)
	}
	if fx.format {
		add("format")
	}
	if fx.epoch {
		add("epoch")
	} else if fx.view {
		add("view")
	}
	if fx.shutdown {
		add("shutdown")
	}
	for _, o := range fx.owners {
		add("owner of %v: %v -> %v", o.vid, o.old, o.new)
	}
	for _, d := range fx.done {
		add("done %d %q %v", d.index, d.result, d.err)
	}
	for _, t := range fx.turns {
		add("turn %d for %x retry=%t", t.index, uint64(t.executor), t.retry)
	}
	if fx.reply != nil && fx.reply.err != nil {
		add("error: %v", fx.reply.err)
	}
	return strings.Join(out, "; ")
}
