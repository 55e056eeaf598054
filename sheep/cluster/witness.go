package cluster

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/cluster/internal/lineage"
	"sheepdog/sheep/cluster/internal/state"
)

// markEvery is how often a store that changes marks its position, and how often each store saves
// the marks of the others.
const markEvery = 5 * time.Second

// LineageLag is how long the log has to work until each store has saved a mark of every other one
// that follows a given change. It has a period for the mark, one for the save, and one to spare.
const LineageLag = 3 * markEvery

// A Witness keeps the lineage in this node's store, and compares it with those of other nodes.
//
// The log compares lineages at each join. But a driver may keep the log itself in the stores, and
// then a log may have been set back, too. Such a driver lets two nodes exchange their logs only
// after Confront.
type Witness struct {
	*core
	store Store         // set once
	count func() uint64 // set once; see Config.Changes

	saved  atomic.Pointer[lineage.Lineage] // as the store has it
	saving chan struct{}                   // has an element while the store saves
	news   chan struct{}                   // has an element if a run has begun, or a store has marked it for the first time

	marking chan struct{} // has an element during Mark
	changes uint64        // guarded by marking; the store's count before its last mark

	fork atomic.Pointer[sheep.Node] // the last node that was found on another branch
}

// lineageTable names the lineage in the store. A format keeps it.
const lineageTable = "lineage"

func newWitness(c *core, store Store, count func() uint64) *Witness {
	w := &Witness{core: c, store: store, count: count, saving: make(chan struct{}, 1), marking: make(chan struct{}, 1), news: make(chan struct{}, 1)}
	w.saved.Store(new(load(c, store, lineageTable, lineage.Decode)))
	return w
}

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
			w.log.Debug("the other nodes do not learn how far this store is", "err", err)
		}
	}
}

// wake makes run mark and save now.
func (w *Witness) wake() {
	wait.Signal(w.news)
}

// current returns the lineage of the log, if this node has to keep it.
func (w *Witness) current() (l lineage.Lineage, ok bool) {
	if w.count == nil {
		return lineage.Lineage{}, false
	}
	w.mu.RLock()
	defer w.mu.RUnlock()
	l = w.state.Lineage(w.inc)
	return l, l.Position() > 0
}

// save keeps the lineage of the log in the store, if the store lacks a part of it.
func (w *Witness) save() error {
	w.saving <- struct{}{}
	defer func() { <-w.saving }()
	l, ok := w.current()
	if saved := w.saved.Load(); !ok || saved.Covers(l) {
		return nil
	}
	if err := w.store.SetTable(lineageTable, l.Append(nil)); err != nil {
		return fmt.Errorf("save the lineage: %w", err)
	}
	w.saved.Store(&l)
	return nil
}

// saveRun saves a new run before this node serves in it. It reports whether there is one.
func (w *Witness) saveRun() bool {
	l, ok := w.current()
	if !ok || w.saved.Load().HasRun(l.LastRun()) {
		return false
	}
	if err := w.save(); err != nil {
		w.log.Warn("if this store is set back, the other nodes may not notice", "err", err)
	}
	return true
}

// markRun marks the current run once, and saves the marks of the others.
func (w *Witness) markRun(ctx context.Context) error {
	if err := w.save(); err != nil {
		return err
	}
	if l := w.saved.Load(); !l.RunMarked(w.self.ID()) {
		return w.markSaved(ctx)
	}
	return nil
}

// markSaved marks the saved position.
func (w *Witness) markSaved(ctx context.Context) error {
	l, ok := w.current()
	if saved := w.saved.Load(); ok && l.Continues(*saved) {
		return w.command(ctx, "mark the position of the store", state.MarkMsg{Position: saved.Position()})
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
	changes := w.count()
	if changes == w.changes {
		return w.markRun(ctx)
	}
	if w.saved.Load().Continues(l) { // the log has no new position yet
		if err := w.markSaved(ctx); err != nil {
			return err
		}
	}
	if err := w.save(); err != nil {
		return err
	}
	if err := w.markSaved(ctx); err != nil {
		return err
	}
	w.changes = changes
	return nil
}

// LastRun returns the id of the last run that the store has saved, or 0.
func (w *Witness) LastRun() uint64 {
	return w.saved.Load().LastRun()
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
	if err == nil && before.SetBack(node.ID(), theirs.Position()) {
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
	return w.saved.Load().Append(codec.AppendNodeAndStore(nil, w.self))
}

// hear judges this node's store by the statement of another node.
func (w *Witness) hear(statement []byte) (sheep.Node, lineage.Lineage, error) {
	d := codec.NewDecoder(statement)
	node, theirs := d.NodeAndStore(), lineage.Read(d)
	err := d.End()
	switch own := w.saved.Load(); {
	case err != nil:
	case own.ForkedFrom(theirs):
		err = state.ForkError(w.self, node.String())
		w.noteFork(node, err)
	case theirs.SetBack(w.self.ID(), own.Position()):
		err = state.SetBackError(w.self)
		w.cancel(err)
	}
	return node, theirs, err
}

func (w *Witness) noteFork(node sheep.Node, reason error) {
	if last := w.fork.Swap(&node); last == nil || !last.Is(node) {
		w.log.Error("a node stays out of the cluster", "node", node, "err", reason)
	}
}

// Fork returns a node that stays out of the cluster because its store is on another branch. This
// node forgets it when a member has its address, and at a restart.
func (w *Witness) Fork() (sheep.Node, bool) {
	node := w.fork.Load()
	if node == nil {
		return sheep.Node{}, false
	}
	for _, m := range w.view.Load().Members {
		if m.Node.Addr == node.Addr {
			w.fork.CompareAndSwap(node, nil)
			return sheep.Node{}, false
		}
	}
	return *node, true
}
