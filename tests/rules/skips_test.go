package rules_test

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
)

// TestEverySkipHasAReason also finds the skips that only another machine would take.
func TestEverySkipHasAReason(t *testing.T) {
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	tree, skip := os.DirFS(root), regexp.MustCompile(`\b(t|tb|f)\.Skip(f|Now)?\(.*`)
	err = fs.WalkDir(tree, ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (path == "tests/lib/tier" || d.Name() == "testdata"):
			return fs.SkipDir
		case !strings.HasSuffix(path, ".go"):
			return nil
		}
		text, err := fs.ReadFile(tree, path)
		for _, call := range skip.FindAll(text, -1) {
			t.Errorf("%s: %s gives no reason; call Skip of tests/lib/tier", path, call)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
