package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// markEvery is how often a store that changes marks its position, and how often each store saves
// the marks of the others.
const markEvery = 5 * time.Second

// WitnessConfig connects a Witness to the node's store. With the zero value the store keeps no
// lineage.
type WitnessConfig struct {
	Save    func(lineage []byte) error // keeps the bytes durably, for DecodeLineage
	Changes func() uint64              // returns another number after each durable change of the store
}

// A Witness keeps the lineage in this node's store, and compares it with those of other nodes.
//
// The log compares lineages at each join. But a driver may keep the log itself in the stores, and
// then a log may have been set back, too. Such a driver lets two nodes exchange their logs only
// after Confront.
type Witness struct {
	c *Cluster // set once

	saved  atomic.Pointer[Lineage] // as the store has it
	saving chan struct{}           // has an element while the store saves
	news   chan struct{}           // has an element if a run has begun, or a store has marked it for the first time

	marking chan struct{} // has an element during Mark
	changes uint64        // guarded by marking; the store's count before its last mark

	fork atomic.Pointer[sheep.Node] // the last node that was found on another branch
}

func newWitness(c *Cluster) *Witness {
	w := &Witness{c: c, saving: make(chan struct{}, 1), marking: make(chan struct{}, 1), news: make(chan struct{}, 1)}
	w.saved.Store(&c.cfg.History.Lineage)
	return w
}

// Witness returns the keeper of this node's lineage.
func (c *Cluster) Witness() *Witness { return c.witness }

// run marks and saves until ctx ends.
func (w *Witness) run(ctx context.Context) {
	tick := time.NewTicker(markEvery)
	defer tick.Stop()
	for {
		var err error
		select {
		case <-w.news:
			err = w.markRun(ctx)
		case <-tick.C:
			err = w.Mark(ctx)
		case <-ctx.Done():
			return
		}
		if err != nil && ctx.Err() == nil {
			w.c.log.Debug("the other nodes do not learn how far this store is", "err", err)
		}
	}
}

// wake makes run mark and save now.
func (w *Witness) wake() {
	select {
	case w.news <- struct{}{}:
	default:
	}
}

// current returns the lineage of the log, if this node has to keep it.
func (w *Witness) current() (l Lineage, ok bool) {
	c := w.c
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.cfg.Witness.Save == nil || !c.state.started || c.state.member(c.inc) == nil {
		return Lineage{}, false
	}
	return c.state.lineage.clone(), len(c.state.lineage.runs) > 0
}

// Save keeps the lineage of the log in the store, if the store lacks a part of it.
func (w *Witness) Save() error {
	w.saving <- struct{}{}
	defer func() { <-w.saving }()
	l, ok := w.current()
	if saved := w.saved.Load(); !ok || saved.continues(l) && maps.Equal(saved.marked, l.marked) {
		return nil
	}
	if err := w.c.cfg.Witness.Save(l.append(nil)); err != nil {
		return fmt.Errorf("save the lineage: %w", err)
	}
	w.saved.Store(&l)
	return nil
}

// saveRun saves a new run before this node serves in it. It reports whether there is one.
func (w *Witness) saveRun() bool {
	l, ok := w.current()
	if !ok || w.saved.Load().find(l.runs[len(l.runs)-1].id) >= 0 {
		return false
	}
	if err := w.Save(); err != nil {
		w.c.log.Warn("if this store is set back, the other nodes may not notice", "err", err)
	}
	return true
}

// markRun marks the current run once, and saves the marks of the others.
func (w *Witness) markRun(ctx context.Context) error {
	if err := w.Save(); err != nil {
		return err
	}
	if l := w.saved.Load(); l.marked[w.c.self.ID()] < l.began() {
		return w.propose(ctx)
	}
	return nil
}

// propose marks the saved position.
func (w *Witness) propose(ctx context.Context) error {
	l, ok := w.current()
	if saved := w.saved.Load(); ok && l.continues(*saved) {
		return w.c.command(ctx, "mark the position of the store", markMsg{saved.position()})
	}
	return nil
}

// Mark tells the other nodes a position that no earlier state of this store has, if the store has
// changed since the last Mark. It also saves the marks of the others.
func (w *Witness) Mark(ctx context.Context) error {
	select {
	case w.marking <- struct{}{}:
		defer func() { <-w.marking }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	l, ok := w.current()
	if !ok {
		return nil
	}
	changes := w.c.cfg.Witness.Changes()
	if changes == w.changes {
		return w.markRun(ctx)
	}
	if w.saved.Load().continues(l) { // the log has no new position yet
		if err := w.propose(ctx); err != nil {
			return err
		}
	}
	if err := w.Save(); err != nil {
		return err
	}
	if err := w.propose(ctx); err != nil {
		return err
	}
	w.changes = changes
	return nil
}

// LastRun returns the id of the last run that the store has saved, or 0.
func (w *Witness) LastRun() uint64 {
	if runs := w.saved.Load().runs; len(runs) > 0 {
		return runs[len(runs)-1].id
	}
	return 0
}

// Confront compares this node's lineage with that of another node of the same log. The function
// ask passes a statement to Answer at that node, and returns its result. That is empty if the node
// is of an earlier release.
//
// After an error the two nodes must not exchange their logs. If this node's store was set back,
// Confront also ends Cluster.Run with ErrSetBack.
func (w *Witness) Confront(ask func(statement []byte) ([]byte, error)) error {
	before := w.saved.Load() // the other store has passed these marks by the time it answers
	answer, err := ask(w.statement())
	if err != nil || len(answer) == 0 {
		return err
	}
	node, theirs, err := w.hear(answer)
	if err == nil && before.setBack(node.ID(), theirs.position()) {
		return fmt.Errorf("the store of %v was set back to an older state, and has yet to become a new one", node)
	}
	return err
}

// Answer is the other end of Confront.
func (w *Witness) Answer(statement []byte) []byte {
	if len(statement) == 0 {
		return nil
	}
	_, _, _ = w.hear(statement) // the caller finds the same error in the answer
	return w.statement()
}

// statement returns this node, with the id of its store, and its lineage.
func (w *Witness) statement() []byte {
	return w.saved.Load().append(codec.AppendNodeAndStore(nil, w.c.self))
}

// hear judges this node's store by the statement of another node.
func (w *Witness) hear(statement []byte) (sheep.Node, Lineage, error) {
	d := newDecoder(statement)
	node, theirs := d.NodeAndStore(), d.lineage()
	err := d.End()
	switch own := w.saved.Load(); {
	case err != nil:
	case own.forkedFrom(theirs):
		err = forkError(w.c.self, node.String())
		w.noteFork(node, err)
	case theirs.setBack(w.c.self.ID(), own.position()):
		err = setBackError(w.c.self)
		w.c.applying.cancel(err)
	}
	return node, theirs, err
}

// noteRefusal lets the members know a node that was refused for a fork.
func (w *Witness) noteRefusal(e Entry, reason error) {
	if h, err := decodeHello(e.Data); err == nil && errors.Is(reason, ErrForked) {
		w.noteFork(h.node, reason)
	}
}

func (w *Witness) noteFork(node sheep.Node, reason error) {
	if last := w.fork.Swap(&node); last == nil || !last.Is(node) {
		w.c.log.Error("a node stays out of the cluster", "node", node, "err", reason)
	}
}

// Fork returns a node that stays out of the cluster because its store is on another branch. This
// node forgets it when a member has its address, and at a restart.
func (w *Witness) Fork() (sheep.Node, bool) {
	node := w.fork.Load()
	if node == nil {
		return sheep.Node{}, false
	}
	for _, m := range w.c.View().Members {
		if m.Node.Addr == node.Addr {
			w.fork.CompareAndSwap(node, nil)
			return sheep.Node{}, false
		}
	}
	return *node, true
}
