package clients_test

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"sheepdog/tests/lib/harness"
)

// TestAProgramOfAnotherModuleManagesAVolume builds ./program outside the tree, where it
// can import only what is public.
func TestAProgramOfAnotherModuleManagesAVolume(t *testing.T) {
	t.Parallel()
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	read := func(name string) []byte {
		b, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	program := read("tests/clients/program/main.go")
	if n := bytes.Count(program, []byte("\n")); n > 40 {
		t.Errorf("the program has %d lines, want at most 40", n)
	}
	// The new module takes our requirements, so that the build needs no network.
	module := regexp.MustCompile(`(?m)^module (\S+)$`).ReplaceAll(read("go.mod"),
		fmt.Appendf(nil, "module example\nrequire $1 v0.0.0\nreplace $1 => %q", root))
	dir := t.TempDir()
	for name, content := range map[string][]byte{"main.go": program, "go.mod": module, "go.sum": read("go.sum")} {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if out, err := exec.Command("go", "-C", dir, "build", "-buildvcs=false", "-o", "program").CombinedOutput(); err != nil {
		t.Fatalf("build: %v\n%s", err, out)
	}

	c := harness.Start(t, harness.Config{})
	c.Format(2)
	if out, err := exec.Command(filepath.Join(dir, "program"), c.Nodes[0].Addr()).CombinedOutput(); err != nil || string(out) != "hello\n" {
		t.Errorf("got %q, %v; want the data of the clone", out, err)
	}
	if left := c.Dog("vdi", "list", "-r"); left != "" {
		t.Errorf("the program leaves volumes:\n%s", left)
	}
}
