package state

import (
	"strings"
	"testing"
)

// TestVDIsThatOnlyAbsentNodesKnow has a node with the only copy of a disk stay away while
// all others start again, once and once more.
func TestVDIsThatOnlyAbsentNodesKnow(t *testing.T) {
	p := &player{t: t, state: newState(), seqs: map[string]uint64{}}
	for _, tt := range []struct {
		events string
		want   int // copies of VDIs that nobody has told of
	}{
		{"join a; join b; join c; a format copies=2", 0},
		{"a add 10 disk n=1; a update; leave c", 0}, // epoch 3, and the members still know the disk
		{"leave a more; leave b; join a2 epoch=3 nodes=a,b copies=2; join b2 epoch=3 nodes=a,b copies=2", 1},
		{"leave a2 more; leave b2; join a3 epoch=3 nodes=a,b copies=2; join b3 epoch=3 nodes=a,b copies=2", 1},
		{"join c2 epoch=2 nodes=a,b,c; a3 complete epoch=4; b3 complete epoch=4", 1},
		{"c2 complete epoch=4", 0},
		{"leave c2; leave a3 more; leave b3; join a4 epoch=5 nodes=a,b copies=2; join b4 epoch=5 nodes=a,b copies=2", 2},
		{"a4 force", 0},
	} {
		for event := range strings.SplitSeq(tt.events, "; ") {
			t.Log(event, p.event(strings.Fields(event)))
		}
		if got := p.state.unknownVDICopies(); got != tt.want {
			t.Errorf("after %q nobody has told of VDIs with %d copies, want %d", tt.events, got, tt.want)
		}
	}
}

// TestNodesThatStopOneByOne has the last one alone in the newest epoch. That says nothing of
// how many copies there are of what the others know.
func TestNodesThatStopOneByOne(t *testing.T) {
	p := &player{t: t, state: newState(), seqs: map[string]uint64{}}
	for event := range strings.SplitSeq("join a; join b; join c; a format copies=3; leave c; leave b; leave a; join a2 epoch=3 nodes=a", "; ") {
		t.Log(event, p.event(strings.Fields(event)))
	}
	if got := p.state.unknownVDICopies(); got != 3 {
		t.Errorf("nobody has told of VDIs with %d copies, want 3", got)
	}
}
