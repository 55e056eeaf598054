package gossip_test

import (
	"context"
	"net"
	"testing"
	"time"

	"sheepdog/sheep/cluster/driver/gossip"
)

// A countingNetwork counts the streams that a driver opens, and its writes to them. Each
// write is one request.
type countingNetwork struct {
	gossip.Network
	site *site
}

type countingConn struct {
	net.Conn
	site *site
}

func (c countingNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c.site.dials.Add(1)
	conn, err := c.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return countingConn{conn, c.site}, nil
}

func (c countingConn) Write(p []byte) (int, error) {
	c.site.requests.Add(1)
	return c.Conn.Write(p)
}

func TestRenewalsOfLeasesKeepTheirStreams(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(3)
		leaderFirst(t, nodes)
		before := s.dials.Load()
		for range 300 { // a minute in which one voter answers late
			nodes[1].process.Freeze()
			time.Sleep(150 * time.Millisecond)
			nodes[1].process.Thaw()
			time.Sleep(50 * time.Millisecond)
		}
		if dials := s.dials.Load() - before; dials > 25 { // gossip exchanges its state twice a minute
			t.Errorf("three idle nodes have opened %d streams in a minute", dials)
		}
	})
}

// TestAnIdleLeaderHasLittleToDo counts the requests of 32 nodes. The leader sends or answers
// nearly all of them.
func TestAnIdleLeaderHasLittleToDo(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		const count, seconds = 32, 5
		nodes := []*node{s.newNode().start()}
		for len(nodes) < count { // not in step, or their renewals would share rounds anyway
			time.Sleep(37 * time.Millisecond)
			nodes = append(nodes, s.newNode(nodes[0].addr()).start())
			awaitMembers(t, nodes[len(nodes)-1:], len(nodes))
		}
		awaitVoters(t, nodes[0], 5, count-5)
		time.Sleep(3 * time.Second) // gossip spreads the addresses
		before := s.requests.Load()
		time.Sleep(seconds * time.Second)
		rate := (s.requests.Load() - before) / seconds
		if t.Logf("%d requests a second", rate); rate > 6*count {
			t.Errorf("that is more than %d", 6*count)
		}
	})
}

func TestANodeThatWasAwayJoinsAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(3)
		leaderFirst(t, nodes)
		for _, away := range []time.Duration{23 * time.Second, 30 * time.Second} {
			nodes[2].stop()
			time.Sleep(away)
			back := time.Now() // of the simulated clock
			nodes[2].start()
			awaitMembers(t, nodes, 3)
			if took := time.Since(back); took > time.Second {
				t.Errorf("after %v away the node has joined in %v", away, took)
			}
		}
	})
}

// TestFollowersLearnOfACommitAtOnce shows that no kind of entry waits for Raft's CommitTimeout.
func TestFollowersLearnOfACommitAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		nodes := s.begin(5)
		leaderFirst(t, nodes)
		follow := func(what string, at []*node) {
			t.Helper()
			time.Sleep(50 * time.Millisecond)
			for _, n := range at {
				if n.Applied() != at[0].Applied() {
					t.Errorf("after %s a node is at %d, another at %d", what, n.Applied(), at[0].Applied())
				}
			}
		}
		nodes[4].kill()
		awaitMembers(t, nodes[:1], 4)
		follow("an expulsion", nodes[:4])
		before := nodes[1].Applied()
		nodes[0].kill()
		await(t, "new leadership", func() bool { return max(nodes[1].Applied(), nodes[2].Applied(), nodes[3].Applied()) > before })
		follow("an election", nodes[1:4])
	})
}
