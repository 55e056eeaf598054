package command_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/cmd/dog/internal/command"
	"sheepdog/sheep"
	"sheepdog/sheep/node/nodetest"
)

// The runtime's tracer needs real time.
func TestAnExecutionTraceIsSaved(t *testing.T) {
	c, path := newTap(t, nodetest.New(t, 1)), filepath.Join(t.TempDir(), "trace")
	for _, step := range []struct{ line, want string }{
		{"save " + path, "No tracer is enabled: run 'dog trace enable runtime' first\n"},
		{"enable graph", "no such tracer graph\n"},
		{"enable runtime", ""},
		{"enable runtime", "tracer runtime is already enabled\n"},
		{"status", "runtime\tenabled\n"},
		{"save " + path, ""},
		{"disable runtime", ""},
		{"disable runtime", "tracer runtime is not enabled\n"},
		{"status", "runtime\tdisabled\n"},
	} {
		var got strings.Builder
		command.Run(t.Context(), command.Env{Program: "dog", Args: strings.Fields("trace " + step.line), Stdout: &got, Stderr: &got, Dial: c.dial})
		if got.String() != step.want {
			t.Errorf("%s: got %q, want %q", step.line, &got, step.want)
		}
	}
	if b, err := os.ReadFile(path); !bytes.HasPrefix(b, []byte("go 1.")) || !bytes.Contains(b, []byte("sheep/front/native")) {
		t.Errorf("got %.32q, %v, want a trace with the server's functions", b, err)
	}
}

func TestARequestIsListedBeforeItIsSlow(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 2, 2, 0)
		mustRun(t, c, "", "vdi", "create", "-P", "test", "4M")
		c.Stall(c.Machines[0], c.Machines[1], time.Second)
		admin, done := c.Machines[0].Admin(), make(chan error)
		go func() { done <- admin.Write(t.Context(), sheep.DataObject(testVDI, 0), []byte("x"), 0, 0) }()
		synctest.Wait()
		if got, want := mustRun(t, c, "", "trace", "requests", "-r"), " write 007c2b2500000000 test "; !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
