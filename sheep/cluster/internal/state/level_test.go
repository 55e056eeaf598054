package state

import (
	"errors"
	"testing"

	"sheepdog/sheep"
)

// A futureMsg is a message of the next release.
type futureMsg struct{ StartMsg }

func (futureMsg) level() Level { return BuildLevel + 1 }

func TestLevelsSurviveASnapshot(t *testing.T) {
	s := newState()
	s.level, s.members = 1, []*member{{node: testNode("a"), level: 2}}
	if got, err := restoreState(s.marshal()); err != nil || got.level != 1 || got.members[0].level != 2 {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestANewMessageWaitsForItsLevel(t *testing.T) {
	if err := BuildLevel.Permits(futureMsg{}); !errors.Is(err, sheep.ErrVersion) {
		t.Errorf("before the upgrade: got %v, want %v", err, sheep.ErrVersion)
	}
	if err := (BuildLevel + 1).Permits(futureMsg{}); err != nil {
		t.Errorf("after the upgrade: %v", err)
	}
}
