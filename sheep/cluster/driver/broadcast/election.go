package broadcast

import (
	"cmp"
	"slices"
	"time"

	"sheepdog/sheep/cluster/driver/external"
)

// pieceSize bounds the data of one kindPiece, in bytes.
const pieceSize = 256 << 10

// An election is what a process has heard of a ballot that is not open yet.
type election struct {
	voters    map[uint32]bool // the hosts whose logs are not newer than this process's
	witnesses map[uint32]bool // the voters that have the same log, and so have forgotten nothing
	quorate   time.Time       // since when the voters are a majority; zero before
	outranked bool            // some process has a newer log than this one
	outranks  bool            // this process has a newer log than the candidate
	published bool            // this process is the candidate, and has sent its history
	pieces    []byte          // of the candidate's history
}

// vote answers a call, unless this process has voted in a later ballot.
func (r *replica) vote(call message, now time.Time) {
	if call.sender == r.id {
		r.calling = false
	}
	if call.ballot.compare(r.promised) <= 0 {
		return
	}
	r.promised, r.progress = call.ballot, now
	r.election = election{voters: map[uint32]bool{}, witnesses: map[uint32]bool{}}
	r.send(message{kind: kindVote, log: r.log, accepted: r.accepted, prepared: r.prepared})
}

// elect handles a message of the ballot that this process has voted in.
func (r *replica) elect(host uint32, m message, now time.Time) error {
	switch e := &r.election; m.kind {
	case kindVote:
		r.count(host, m, now)
	case kindPiece:
		e.pieces, r.progress = append(e.pieces, m.data...), now
	case kindOpen:
		if checksum(0, e.pieces) == m.sum { // otherwise a partition has cost a piece
			return r.accept(m, now)
		}
	}
	return nil
}

func (r *replica) count(host uint32, vote message, now time.Time) {
	e := &r.election
	r.progress = now
	order := cmp.Or(vote.accepted.compare(r.accepted), cmp.Compare(vote.prepared, r.prepared))
	if order > 0 {
		e.outranked = true
		return
	}
	if order < 0 && vote.sender == r.promised.candidate {
		e.outranks = true
	}
	e.voters[host] = true
	if vote.log == r.log && r.log != 0 {
		e.witnesses[host] = true
	}
	if e.quorate.IsZero() && len(e.voters) >= r.majority() {
		e.quorate = now
	}
}

// complete reports whether this process certainly has all committed records: every
// majority that may have prepared one includes a witness.
func (r *replica) complete() bool { return len(r.election.witnesses)+r.majority() > r.hosts }

// campaign ends an election that this process has won, or calls a new one if needed.
func (r *replica) campaign(now time.Time) {
	e := &r.election
	elected := r.promised.candidate == r.id && !e.quorate.IsZero() && !e.published
	switch {
	case elected && r.complete():
		r.publish(r.log, &r.history, r.prepared, now)
	case elected && !e.outranked && now.Sub(e.quorate) >= r.cfg.Timeout:
		// No heartbeat was committed since the majority voted, so all leases are over.
		r.cfg.Log.Info("starting a new log", "reason", "too few running nodes have one")
		r.publish(r.promised.round, &history{}, 0, now)
	case !r.calling && (e.outranks && !e.outranked || now.Sub(r.progress) >= r.stallTimeout()):
		r.call(now)
	}
}

// stallTimeout returns how long this process waits for progress before it calls a ballot.
// It waits longer while a candidate may be waiting to begin a new log, and if another
// process is a better candidate.
func (r *replica) stallTimeout() time.Duration {
	timeout := 3 * r.cfg.Heartbeat()
	if e := &r.election; e.outranked || !e.quorate.IsZero() && !r.complete() {
		timeout += r.cfg.Timeout
	}
	return timeout
}

func (r *replica) call(now time.Time) {
	if e := &r.election; len(e.voters) > 0 && e.quorate.IsZero() && !e.outranks && !e.outranked && !r.warned {
		r.warned = true
		r.cfg.Log.Warn("waiting for sheep on a majority of the hosts", "answered", len(e.voters), "hosts", r.hosts)
	}
	r.round, r.calling = max(r.round+1, uint64(now.UnixNano())), true
	r.out = append(r.out, message{kind: kindCall, sender: r.id, ballot: ballot{r.round, r.id}})
}

// publish sends the history with which the ballot begins.
func (r *replica) publish(log uint64, h *history, upTo uint64, now time.Time) {
	r.election.published, r.progress = true, now
	b := h.encode(upTo)
	for piece := range slices.Chunk(b, pieceSize) {
		r.send(message{kind: kindPiece, data: piece})
	}
	r.send(message{kind: kindOpen, log: log, position: h.base, sum: checksum(0, b)})
}

// accept replaces this process's history by the candidate's. All of it is prepared,
// because a ballot has only one candidate.
func (r *replica) accept(m message, now time.Time) error {
	h, err := decodeHistory(m.position, r.election.pieces)
	if err != nil {
		return err
	}
	if r.log == 0 {
		r.log, r.delivered = m.log, h.base
		if err := r.reader.Restore(h.checkpoint); err != nil {
			return err
		}
	}
	if m.log != r.log || r.delivered < h.base || r.delivered > h.end() {
		return external.ErrGap
	}
	r.history, r.accepted, r.prepared = h, m.ballot, h.end()
	r.election, r.progress, r.warned = election{}, now, false
	r.tally = tally{sums: map[uint64]uint64{}, received: map[uint32]uint64{}, prepared: map[uint32]uint64{}, due: true}
	r.propose(r.pending)
	return r.advance(now)
}
