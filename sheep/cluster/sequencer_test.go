package cluster_test

import (
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// A driver puts events in order. The Sequencer makes the entries of them.
func ExampleSequencer() {
	kinds := map[cluster.EntryKind]string{cluster.EntryJoin: "join", cluster.EntryLeave: "leave", cluster.EntryMessage: "message"}
	show := func(entries []cluster.Entry, err error) {
		for _, e := range entries {
			fmt.Printf("%d: %s of %d, more %t, fork %t\n", e.Index, kinds[e.Kind], e.Member, e.More, e.Fork)
		}
		if err != nil {
			fmt.Println(err)
		}
	}
	var s cluster.Sequencer
	show(s.Join(cluster.Join{Incarnation: 1, NodeID: "a"}, cluster.Join{Incarnation: 2}, cluster.Join{Incarnation: 3}))
	show(s.Join(cluster.Join{Incarnation: 2})) // a repetition
	show(s.Message(1, 0, nil))

	fmt.Println("-- node a restarts")
	show(s.Join(cluster.Join{Incarnation: 4, NodeID: "a"}))
	show(s.Message(1, 0, nil))
	show(s.Join(cluster.Join{Incarnation: 1, NodeID: "a"}))

	fmt.Println("-- two die, and the end of the log is lost")
	show(s.Leave(cluster.Leave{Members: []sheep.Incarnation{2, 3, 1}}), nil)
	show(s.Fork(1000, "recovery was forced"), nil)
	// Output:
	// 1: join of 1, more true, fork false
	// 2: join of 2, more true, fork false
	// 3: join of 3, more false, fork false
	// 4: message of 1, more false, fork false
	// -- node a restarts
	// 5: leave of 1, more true, fork false
	// 6: join of 4, more false, fork false
	// this member has left
	// this member has left
	// -- two die, and the end of the log is lost
	// 7: leave of 2, more true, fork false
	// 8: leave of 3, more false, fork false
	// 1001: leave of 4, more false, fork true
}
