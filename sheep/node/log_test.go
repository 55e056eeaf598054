package node_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
)

func TestEveryNodeNamesAMemberThatIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, err := os.Create(filepath.Join(t.TempDir(), "log"))
		check(t, err)
		t.Cleanup(func() { f.Close() })
		c := nodetest.New(t, 3, func(cfg *node.Config) { cfg.Log = slog.New(slog.NewTextHandler(f, nil)) })
		c.Format(1)
		c.Machines[2].Crash()
		time.Sleep(time.Minute)
		log, err := os.ReadFile(f.Name())
		check(t, err)
		named := 0
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, "a member is gone") && strings.Contains(line, "node=127.0.0.1:7002") {
				named++
			}
		}
		if named != 2 {
			t.Errorf("%d nodes name the one that has crashed, want 2:\n%s", named, log)
		}
	})
}
