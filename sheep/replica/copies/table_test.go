package copies_test

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/base/delta"
	"sheepdog/sheep/replica/copies"
)

const id = sheep.ObjectID(7 << 32)

// play runs a script on a node that starts in epoch 2 and whose store was complete for epoch 1.
func play(t *testing.T, script string) *copies.Table {
	t.Helper()
	epoch, gap := sheep.Epoch(2), sheep.Epoch(0)
	table := copies.NewTable(func(_ sheep.ObjectID, e sheep.Epoch) bool { return e != gap }, 1, nil)
	table.NewEpoch(epoch, false)
	steps := map[string]func(){
		"join":        func() { epoch++; table.NewEpoch(epoch, false) },
		"leave":       func() { epoch++; table.NewEpoch(epoch, true) },
		"elsewhere":   func() { gap = epoch },
		"intent":      func() { table.MarkIntents(epoch, nil, []sheep.ObjectID{id}) },
		"no-intent":   func() { table.MarkIntents(epoch, nil, nil) },
		"old-intents": func() { table.MarkIntents(epoch-1, nil, nil) },
		"verify":      func() { table.MarkVerified(id, epoch) },
		"old-verify":  func() { table.MarkVerified(id, epoch-1) },
		"complete":    func() { _ = table.MarkComplete(epoch) },
		"torn":        func() { table.MarkUnverified(id) },
		"bad":         func() { table.MarkBad(id) },
		"readable":    func() { table.MarkReadable(id) },
		"resync":      func() { table.StartResync(id, epoch, true) },
		"abort":       func() { table.AbortResync(id) },
	}
	for step := range strings.FieldsSeq(script) {
		steps[step]()
	}
	return table
}

func TestTransitions(t *testing.T) {
	for _, test := range []struct {
		name, script string
		state        copies.State
		asOf         sheep.Epoch
		all          bool
	}{
		{"a restart leaves the word of the store", "", copies.Unverified, 1, false},
		{"a holder stays up to date", "verify join join", copies.UpToDate, 4, false},
		{"a complete node needs no entry", "complete", copies.UpToDate, 2, true},
		{"a gap as a holder is not forgotten", "complete join elsewhere join", copies.Unverified, 2, false},
		{"completion says nothing of a surplus copy", "elsewhere complete join", copies.Unverified, 0, false},
		{"a departure makes every copy unverified", "complete leave", copies.Unverified, 2, false},
		{"a copy that no intent names is cleared", "complete leave no-intent", copies.UpToDate, 3, false},
		{"an intent counts from the first departure", "complete leave leave intent", copies.Unverified, 2, false},
		{"intents of an old epoch clear nothing", "complete leave leave old-intents", copies.Unverified, 2, false},
		{"nothing is verified before the intents", "leave verify complete no-intent", copies.Unverified, 1, false},
		{"a verification ends with its epoch", "join old-verify", copies.Unverified, 1, false},
		{"a torn write sets the copy back", "complete join torn", copies.Unverified, 2, false},
		{"a second revocation makes no copy newer", "complete torn join join torn", copies.Unverified, 1, false},
		{"a bad copy prevents completion", "verify bad complete", copies.Bad, 1, false},
		{"a readable copy is still unverified", "complete bad readable", copies.Unverified, 1, false},
		{"a repair restores the whole node", "complete bad bad verify", copies.UpToDate, 2, true},
		{"a resync prevents completion", "resync complete", copies.Missing, 1, false},
		{"a resync ends with its epoch", "resync join", copies.Unverified, 1, false},
		{"a failed resync leaves a bad copy bad", "bad resync abort", copies.Bad, 1, false},
		{"a copy of a complete store may miss no write", "complete bad resync", copies.Bad, 1, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			table := play(t, test.script)
			if state, asOf, all := table.State(id), table.AsOf(id), table.AllUpToDate(); state != test.state || asOf != test.asOf || all != test.all {
				t.Errorf("got state %d as of epoch %d, all up to date %t; want %d, %d, %t", state, asOf, all, test.state, test.asOf, test.all)
			}
		})
	}
}

func TestEveryDirtyByteIsTakenOrItsWriteIsRefused(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for _, writes := range []int{0, 1, 20, 1000} {
		table := play(t, "resync")
		var written []delta.Range
		for range writes {
			off := rng.Uint32N(1 << 16)
			w := delta.Range{Off: off, End: off + 1 + rng.Uint32N(2000)}
			if written = append(written, w); !table.MarkDirty(id, 2, w) {
				t.Fatalf("%v was refused during the resync", w)
			}
		}
		dirty, err := table.TakeDirty(id, 2, true)
		if err != nil || len(dirty) > 64 {
			t.Fatalf("got %d ranges, %v", len(dirty), err)
		}
		for _, w := range written {
			if !slices.ContainsFunc(dirty, func(d delta.Range) bool { return d.Off <= w.Off && w.End <= d.End }) {
				t.Errorf("%v is not in %v", w, dirty)
			}
		}
		if table.MarkDirty(id, 2, delta.Range{End: 1}) {
			t.Error("a write was taken after the last ranges")
		}
	}
}
