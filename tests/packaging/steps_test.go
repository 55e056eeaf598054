package packaging_test

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// A step is a command of a page, and the output that the page shows for it.
type step struct {
	machine int // m1 is 0
	command string
	output  string
}

var (
	consoleBlock = regexp.MustCompile("(?s)```console\n(.*?)```")
	prompt       = regexp.MustCompile(`^m([1-3])# (.*)\n`)
	number       = regexp.MustCompile(`\d+`)
)

// stepsOf returns the steps in the console blocks of a page.
func stepsOf(t *testing.T, page string) (steps []step) {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range consoleBlock.FindAllStringSubmatch(string(text), -1) {
		if !strings.HasPrefix(block[1], "m") {
			t.Fatalf("%s: a block does not begin with a prompt:\n%s", page, block[1])
		}
		for line := range strings.Lines(block[1]) {
			if m := prompt.FindStringSubmatch(line); m != nil {
				steps = append(steps, step{machine: int(m[1][0] - '1'), command: m[2]})
			} else {
				steps[len(steps)-1].output += line
			}
		}
	}
	if len(steps) == 0 {
		t.Fatalf("%s has no commands", page)
	}
	return steps
}

// shows reports whether the page shows this output. Numbers and the widths of columns may
// differ, and the line "..." stands for any lines.
func (s step) shows(output string) bool {
	pattern := strings.ReplaceAll(regexp.QuoteMeta(shape(s.output)), `\.\.\.`+"\n", "(.*\n)*")
	return regexp.MustCompile("^" + pattern + "$").MatchString(shape(output))
}

func shape(output string) string {
	var b strings.Builder
	for line := range strings.Lines(number.ReplaceAllString(output, "0")) {
		if words := strings.Fields(line); len(words) > 0 {
			b.WriteString(strings.Join(words, " ") + "\n")
		}
	}
	return b.String()
}

func TestWhatCountsAsTheSameOutput(t *testing.T) {
	for _, test := range []struct {
		page, output string
		want         bool
	}{
		{"", "", true},
		{"", "a warning\n", false},
		{"  0  node:7000\n", "12 node:80\n", true},
		{"0 node\n", "0 node\n1 node\n", false},
		{"ok\n...\n", "ok\nmore\nand more", true},
		{"ok\n...\n", "degraded\nok\n", false},
	} {
		if got := (step{output: test.page}).shows(test.output); got != test.want {
			t.Errorf("the page has %q, the output is %q: got %v", test.page, test.output, got)
		}
	}
}
