package rules_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
)

// rows are the wings of the tree, from top to bottom.
type rows [][]string

// readRows reads the block under "The wings". Each line is a row: its wings, two spaces, and
// a description.
func readRows(t *testing.T) (all rows) {
	t.Helper()
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(filepath.Join(root, "docs/internals/architecture.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, block, _ := strings.Cut(string(page), "## The wings")
	_, block, _ = strings.Cut(block, "```\n")
	block, _, _ = strings.Cut(block, "```")
	for line := range strings.Lines(block) {
		wings, _, _ := strings.Cut(line, "  ")
		all = append(all, strings.Fields(wings))
	}
	return all
}

// find returns the wing of a package of this module, and its row. The row is -1 if the page
// lacks the wing.
func (r rows) find(path string) (wing string, row int) {
	parts := strings.Split(path, "/")[1:]
	if wing = parts[0]; wing == "sheep" && len(parts) > 1 {
		wing += "/" + parts[1]
	}
	return wing, slices.IndexFunc(r, func(wings []string) bool { return slices.Contains(wings, wing) })
}

func TestAWingImportsOnlyLowerRows(t *testing.T) {
	rows := readRows(t)
	for _, p := range packages(t) {
		wing, row := rows.find(p.ImportPath)
		if row < 0 {
			t.Errorf("%s belongs to no wing of docs/internals/architecture.md", p.ImportPath)
		}
		for _, path := range p.Imports {
			if !strings.HasPrefix(path, module+"/") || strings.HasSuffix(p.Name, "test") { // a helper of tests may import anything
				continue
			}
			if other, below := rows.find(path); other != wing && below <= row {
				t.Errorf("%s imports %s, which is not in a lower row", p.ImportPath, path)
			}
		}
	}
}

func TestPurePackagesTouchNothing(t *testing.T) {
	pure := []string{"sheep", "sheep/base/erasure", "sheep/base/placement", "sheep/cluster/access", "sheep/cluster/internal/lineage",
		"sheep/cluster/internal/state", "sheep/cluster/driver/gossip/internal/autopilot", "sheep/cluster/driver/gossip/internal/fsm",
		"sheep/replica/copies", "sheep/rpc/proto", "sheep/rpc/report"}
	all := packages(t)
	for _, name := range pure {
		i := slices.IndexFunc(all, func(p listed) bool { return p.ImportPath == module+"/"+name })
		if i < 0 {
			t.Fatalf("there is no package %s", name)
		}
		for _, path := range all[i].Imports {
			switch path {
			case "net", "os", "os/exec", "syscall", "golang.org/x/sys/unix", "math/rand", "math/rand/v2":
				t.Errorf("%s is pure and imports %s", name, path)
			}
		}
	}
}
