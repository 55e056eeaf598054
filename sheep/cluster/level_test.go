package cluster

import (
	"errors"
	"testing"

	"sheepdog/sheep"
)

// A futureMsg is a message of the next release.
type futureMsg struct{ startMsg }

func (futureMsg) level() Level { return BuildLevel + 1 }

func TestANewMessageWaitsForItsLevel(t *testing.T) {
	c := New(Config{Node: testNode("a")}) // without a driver: no proposal may reach it
	c.view.Store(&View{Level: BuildLevel})
	if _, err := c.propose(t.Context(), futureMsg{}); !errors.Is(err, sheep.ErrVersion) {
		t.Errorf("before the upgrade: got %v, want %v", err, sheep.ErrVersion)
	}
	if err := (&View{Level: BuildLevel + 1}).permits(futureMsg{}); err != nil {
		t.Errorf("after the upgrade: %v", err)
	}
}

func TestLevelsSurviveASnapshot(t *testing.T) {
	s := newState()
	s.level, s.members = 1, []*member{{node: testNode("a"), level: 2}}
	if got, err := restoreState(s.marshal()); err != nil || got.level != 1 || got.members[0].level != 2 {
		t.Errorf("got %+v, %v", got, err)
	}
}
