package membership_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

func TestAFormatRightAfterTheFirstStartSucceeds(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	h := harness.NewHosts(t, 1, rig.GossipArgs())
	h.Nodes[0].Start()
	h.Until("the first answer", func(ctx context.Context) error {
		_, err := h.Stat(ctx, 0)
		return err
	})
	h.Dog(0, nil, "cluster", "format", "-c", "1")
}

// Mounted secrets usually have this mode.
func TestASheepStartsWithAKeyThatItsGroupMayRead(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	h := harness.NewHosts(t, 1, rig.GossipArgs())
	rig.NoError(t, os.Chmod(h.KeyFile(0), 0o440))
	rig.FormWithDefaults(t, h, 1)
}

// systemd names the stream of its journal in JOURNAL_STREAM.
func TestLinesForTheJournalBeginWithAPriority(t *testing.T) {
	t.Parallel()
	c := harness.New(t, harness.Config{Nodes: 1})
	n, journal := c.Nodes[0], filepath.Join(c.Dir, "journal")
	const script = `exec >"$0" 2>&1; export JOURNAL_STREAM=$(stat -c %d:%i "$0"); exec "$@"`
	rig.SpawnUntilCleanup(t, "sh", "-c", script, journal, harness.Build(t).Sheep, "-f", "-l", "dst=stdout",
		"-c", "local:"+filepath.Join(c.Dir, "cluster"), "-b", "127.0.0.1", "-y", "127.0.0.1", "-p", fmt.Sprint(n.Port.Number), n.Dir)
	c.Until("the start", func(ctx context.Context) error {
		_, err := native.Ask(ctx, n.Addr(), native.Stat)
		return err
	})
	c.Until("a line with a priority", func(context.Context) error {
		if got, err := os.ReadFile(journal); !strings.Contains("\n"+string(got), "\n<6>") {
			return fmt.Errorf("got %.200q, %v", got, err)
		}
		return nil
	})
}
