package attachments_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"sheepdog/tests/lib/rig"
)

// These helpers read the console of a guest that runs guest/migrate.sh.

// roundsPerObject follows from the distance of the guest's blocks.
const roundsPerObject = 16

// A guestRound is one write of the guest with its checks.
type guestRound struct {
	number int
	millis int // that its requests have spent at the disk
}

// roundsOf returns the rounds that a console shows in whole lines.
func roundsOf(console string) (all []guestRound) {
	for line := range strings.Lines(console) {
		var r guestRound
		if _, err := fmt.Sscanf(line, "GUEST-ROUND %d %d ms", &r.number, &r.millis); err == nil {
			all = append(all, r)
		}
	}
	return all
}

// lastRound returns the number of the last round. The console must show one.
func lastRound(console string) int {
	all := roundsOf(console)
	return all[len(all)-1].number
}

// awaitMoreRounds waits until a guest has gone on into another object.
func awaitMoreRounds(t *testing.T, after string, console func() string) {
	t.Helper()
	seen := len(roundsOf(console()))
	rig.AwaitConsole(t, "the guest after "+after, console, func(got string) bool {
		if strings.Contains(got, "GUEST-RESULT") || strings.Contains(got, "Kernel panic") {
			t.Fatalf("the guest has failed after %s:\n%s", after, got)
		}
		return len(roundsOf(got)) > seen+roundsPerObject
	})
}

// logPause logs the time at the disk of the slowest round after a migration, beside the usual
// time. The guest's clock stands still while QEMU moves it, so the difference is the storage's.
func logPause(t *testing.T, before, after []guestRound) {
	t.Helper()
	byTime := func(a, b guestRound) int { return a.millis - b.millis }
	slices.SortFunc(before, byTime)
	t.Logf("the slowest round after the migration has waited %d ms for its disk; the median before was %d ms",
		slices.MaxFunc(after, byTime).millis, before[len(before)/2].millis)
}

// wantRounds checks the blocks of all rounds up to last, through the third sheep.
func (s site) wantRounds(last int) {
	s.t.Helper()
	dev, block := rig.DialNBD(s.t, s.Nodes[2], "vol"), make([]byte, 4096)
	for n := range last + 1 {
		rig.NoError(s.t, dev.ReadAt(s.t.Context(), block, int64(n)<<22/roundsPerObject))
		if got, want := strings.TrimRight(string(block), "\x00"), fmt.Sprintf("round %d\n", n); got != want {
			s.t.Fatalf("the disk has %.40q, want %q", got, want)
		}
	}
	s.t.Logf("the blocks of %d rounds are right", last+1)
}
