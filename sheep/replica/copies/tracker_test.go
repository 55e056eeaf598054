package copies_test

import (
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/replica/copies"
)

func TestNoFastPathOutlastsARevocation(t *testing.T) {
	ref := sheep.Ref{ID: sheep.DataObject(7, 0), Epoch: 1}
	ignore := func(sheep.ObjectID) {}
	hooks := copies.Hooks{Holds: func(sheep.ObjectID, sheep.Epoch) bool { return true }, Bad: ignore, Dirty: ignore, Verified: ignore}
	for path, enter := range map[string]func(*copies.Tracker){
		"complete": func(c *copies.Tracker) { _ = c.MarkComplete(1) },
		"deferred": func(c *copies.Tracker) { c.Defer(1, nil, func(sheep.Ref) bool { return true }) },
	} {
		for event, revoke := range map[string]func(*copies.Tracker){
			"bad":        func(c *copies.Tracker) { c.MarkBad(ref.ID) },
			"unverified": func(c *copies.Tracker) { c.MarkUnverified(ref.ID) },
			"revoked":    func(c *copies.Tracker) { c.Revoke(ref.ID) },
			"departure":  func(c *copies.Tracker) { c.NewView(2, func() bool { return true }) },
			"format":     (*copies.Tracker).Clear,
		} {
			c := copies.NewTracker(hooks, 0, nil)
			c.NewView(1, func() bool { return false })
			if enter(c); !c.UpToDate(ref) {
				t.Errorf("%s: the copy is not up to date", path)
			}
			if revoke(c); c.UpToDate(ref) {
				t.Errorf("%s, then %s: the copy is still up to date", path, event)
			}
		}
	}
}
