// Package history records the operations of concurrent clients on the blocks of a
// disk, and checks that they are linearizable.
//
// Each block is a register. Each write has a unique value, so a read identifies the
// write that it saw. A history is linearizable if each operation can take effect at
// one moment between its call and its return. Package porcupine searches for these
// moments.
//
// An unanswered write may take effect or not. But it must not take effect after its
// client has got the answer to a later write. If no read saw it, the check ignores it.
// Otherwise it took effect before the first such read returned. The check ignores
// unanswered reads.
//
// Zeroes are not unique: a read of 0 does not identify a write. So the check tries an
// unanswered zeroing both ways.
package history

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// A Block is the number of a block. Every block begins with value 0.
type Block int64

// A Value is what a block holds. Values of writes are taken from Recorder.Write.
type Value uint64

// A Recorder collects operations. Any number of goroutines may use it.
type Recorder struct {
	begin time.Time

	mu   sync.Mutex
	last Value
	ops  []*Op
}

// An Op is an operation that has begun.
type Op struct {
	recorder *Recorder
	client   int
	block    Block
	write    bool
	value    Value
	call     time.Duration // since the recorder began
	back     time.Duration // guarded by recorder.mu; zero until the answer
	over     time.Duration // when the client had the answer to a later write; set by blocks
	givenUp  bool          // back is a bound, not the time of an answer; set by resolve
	optional bool          // it may not have taken effect; set by resolve
}

// NewRecorder returns a recorder of an empty history.
func NewRecorder() *Recorder { return &Recorder{begin: time.Now()} }

// Write records the start of a write and chooses its value. The outcome is unknown
// until the caller calls Op.Written. The writes of one client must not overlap.
func (r *Recorder) Write(client int, block Block) (*Op, Value) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last++
	return r.write(client, block, r.last), r.last
}

// Zero begins a write of value 0 to some blocks at once.
func (r *Recorder) Zero(client int, blocks ...Block) []*Op {
	r.mu.Lock()
	defer r.mu.Unlock()
	ops := make([]*Op, len(blocks))
	for i, b := range blocks {
		ops[i] = r.write(client, b, 0)
	}
	return ops
}

// write begins a write. The caller holds r.mu.
func (r *Recorder) write(client int, block Block, v Value) *Op {
	op := &Op{recorder: r, client: client, block: block, write: true, value: v, call: time.Since(r.begin)}
	r.ops = append(r.ops, op)
	return op
}

// Written says that the write was acknowledged.
func (op *Op) Written() { op.returned(op.value) }

// Read records the start of a read. It counts only if the caller calls Op.Found.
func (r *Recorder) Read(client int, block Block) *Op {
	r.mu.Lock()
	defer r.mu.Unlock()
	op := &Op{recorder: r, client: client, block: block, call: time.Since(r.begin)}
	r.ops = append(r.ops, op)
	return op
}

// Found says what a read found.
func (op *Op) Found(v Value) { op.returned(v) }

func (op *Op) returned(v Value) {
	op.recorder.mu.Lock()
	defer op.recorder.mu.Unlock()
	op.value = v
	op.back = max(time.Since(op.recorder.begin), 1)
}

// Counts are how many operations a history has.
type Counts struct {
	Reads, Writes, Unknown int // with an answer; writes without one
}

// Counts returns the number of operations recorded so far.
func (r *Recorder) Counts() Counts {
	r.mu.Lock()
	defer r.mu.Unlock()
	var c Counts
	for _, op := range r.ops {
		switch {
		case op.back == 0 && op.write:
			c.Unknown++
		case op.back == 0:
		case op.write:
			c.Writes++
		default:
			c.Reads++
		}
	}
	return c
}

// errUndecided means that the search was given up.
var errUndecided = errors.New("whether the history is linearizable was not found out in time")

// Check returns an error unless the history of each block is linearizable. The error
// describes one violating block. If page is not empty, Check draws that block's
// operations into the file page.
func (r *Recorder) Check(timeout time.Duration, page string) error {
	var errs []error
	deadline := time.Now().Add(timeout)
	blocks := r.blocks()
	for _, block := range slices.Sorted(maps.Keys(blocks)) {
		if err := check(block, blocks[block], time.Until(deadline), page); err != nil {
			errs = append(errs, err)
			page = "" // of the first one
		}
	}
	return errors.Join(errs...)
}

// forever is later than any history ends.
const forever = time.Duration(math.MaxInt64)

// blocks returns copies of the operations, by block, in the order of their begin.
func (r *Recorder) blocks() map[Block][]Op {
	r.mu.Lock()
	defer r.mu.Unlock()
	answered := make(map[int]time.Duration) // by client: the earliest answer to a write that began later
	for _, op := range slices.Backward(r.ops) {
		op.over = forever
		if t, ok := answered[op.client]; ok {
			op.over = t
		}
		if op.write && op.back != 0 {
			answered[op.client] = op.back
		}
	}
	blocks := make(map[Block][]Op)
	for _, op := range r.ops {
		blocks[op.block] = append(blocks[op.block], *op)
	}
	return blocks
}

// A Violation is a block whose history is not linearizable.
type Violation struct {
	Block Block
	Why   string
}

func (v *Violation) Error() string {
	return fmt.Sprintf("block %d: its history is not linearizable: %s", v.Block, v.Why)
}

func check(block Block, ops []Op, timeout time.Duration, page string) error {
	ops, err := resolve(block, ops)
	if err != nil {
		return err
	}
	history := make([]porcupine.Operation, len(ops))
	for i, op := range ops {
		history[i] = porcupine.Operation{
			ClientId: op.client, Input: op, Output: op.value, Call: int64(op.call), Return: int64(op.back),
		}
	}
	timeout = max(timeout, time.Millisecond)
	switch porcupine.CheckOperationsTimeout(register(), history, timeout) {
	case porcupine.Ok:
		return nil
	case porcupine.Unknown:
		return fmt.Errorf("block %d, %d operations: %w", block, len(ops), errUndecided)
	}
	_, info := porcupine.CheckOperationsVerbose(register(), history, timeout) // takes more memory
	v := &Violation{block, describe(ops, info)}
	if page != "" {
		if err := porcupine.VisualizePath(register(), info, page); err != nil {
			return errors.Join(v, err)
		}
		v.Why += "; drawn in " + page
	}
	return v
}

// resolve drops the operations that prove nothing. It gives each unanswered write the
// latest time at which it can have taken effect.
func resolve(block Block, ops []Op) ([]Op, error) {
	seen := make(map[Value]time.Duration) // the earliest answer of a read
	written := map[Value]bool{0: true}
	var zeroSeen time.Duration // the latest answer of a read of 0
	for _, op := range ops {
		if op.write {
			written[op.value] = true
		}
	}
	for _, op := range ops {
		if op.write || op.back == 0 {
			continue
		}
		if !written[op.value] {
			return nil, &Violation{block, fmt.Sprintf("client %d read %d, which was never written", op.client, op.value)}
		}
		if t, ok := seen[op.value]; !ok || op.back < t {
			seen[op.value] = op.back
		}
		if op.value == 0 {
			zeroSeen = max(zeroSeen, op.back)
		}
	}
	var resolved []Op
	for _, op := range ops {
		if op.back == 0 && op.write {
			op.givenUp = true
			first, ok := seen[op.value]
			switch {
			case !ok || op.value == 0 && zeroSeen < op.call:
				continue
			case op.value == 0:
				op.optional, op.back = true, op.over
			default:
				op.back = max(min(first, op.over), op.call) // a read from before the write is for porcupine to refuse
			}
		}
		if op.back != 0 {
			resolved = append(resolved, op)
		}
	}
	return resolved, nil
}

// register is the model of a block.
var register = sync.OnceValue(func() porcupine.Model {
	m := porcupine.NondeterministicModel{
		Init: func() []any { return []any{Value(0)} },
		Step: func(state, input, _ any) []any {
			switch op := input.(Op); {
			case op.write && op.optional:
				return []any{op.value, state}
			case op.write:
				return []any{op.value}
			case op.value == state.(Value):
				return []any{state}
			}
			return nil
		},
		DescribeOperation: func(input, _ any) string { return input.(Op).String() },
		DescribeState:     func(state any) string { return fmt.Sprint(state) },
	}
	return m.ToModel()
})

func (op Op) String() string {
	what := "read"
	if op.write {
		what = "write"
	}
	if op.givenUp {
		what = "unanswered write"
	}
	return fmt.Sprintf("%s %d", what, op.value)
}

// describe shows where the longest linearizable prefix of a history ends, and the write of the value there.
func describe(ops []Op, info porcupine.LinearizationInfo) string {
	const before, after = 12, 6
	var longest []int
	for _, partial := range slices.Concat(info.PartialLinearizations()...) {
		if len(partial) > len(longest) {
			longest = partial
		}
	}
	stuck := -1 // the operation that ended first among those left over
	for i, op := range ops {
		if !slices.Contains(longest, i) && (stuck < 0 || op.back < ops[stuck].back) {
			stuck = i
		}
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%d of %d operations can be put in order, but then:", len(longest), len(ops))
	for i := range min(len(ops), stuck+after) {
		if source := ops[i].write && ops[i].value != 0 && ops[i].value == ops[stuck].value; i < stuck-before && !source {
			continue
		}
		mark := ""
		if i == stuck {
			mark = "  <-"
		}
		fmt.Fprintf(&b, "\n  %v to %v client %d: %v%s", ops[i].call.Round(time.Microsecond), ops[i].back.Round(time.Microsecond), ops[i].client, ops[i], mark)
	}
	return b.String()
}
