package gossip_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"sheepdog/sheep"
)

// racks starts a node in each of the zones, and lets the voters settle after each.
func (s *site) racks(zones []sheep.ZoneID) (nodes []*node) {
	s.t.Helper()
	for i, zone := range zones {
		n := s.newNode()
		if n.zone = zone; i > 0 {
			n.cfg.Seeds = []string{nodes[0].addr()}
		}
		nodes = append(nodes, n.start())
		awaitMembers(s.t, nodes, len(nodes))
		time.Sleep(time.Second)
	}
	return nodes
}

// TestTheLogSurvivesTheLossOfAnyZone starts nodes rack by rack. Then each rack loses its
// power in turn, and comes back.
func TestTheLogSurvivesTheLossOfAnyZone(t *testing.T) {
	t.Parallel()
	for _, zones := range [][]sheep.ZoneID{{1, 1, 1, 2, 2, 3, 3}, {1, 1, 1, 2, 3}, {1, 1, 2, 3}} {
		t.Run(fmt.Sprint(zones), func(t *testing.T) {
			simulate(t, func(t *testing.T, s *site) {
				nodes := s.racks(zones)
				for _, zone := range slices.Compact(slices.Clone(zones)) {
					var lost, left []*node
					for _, n := range nodes {
						if n.zone == zone {
							n.powerOff()
							lost = append(lost, n)
						} else {
							left = append(left, n)
						}
					}
					awaitMembers(t, left, len(left))
					want := propose(t, left, fmt.Sprint("without ", zone))
					for _, n := range lost {
						n.start()
					}
					awaitMembers(t, nodes, len(nodes))
					keeps(t, nodes, want)
					time.Sleep(2 * time.Second) // the votes move
				}
			})
		})
	}
}
