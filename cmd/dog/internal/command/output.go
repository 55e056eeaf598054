package command

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"

	"sheepdog/sheep"
)

// outputBuffer is the size of the buffer of standard output. Scripts that merge both
// streams expect a command's errors before its output, so the buffer must hold a usual
// output whole.
const outputBuffer = 64 << 10

// An output is standard output. It is line-buffered on a terminal and fully buffered
// elsewhere. A write error sticks, and Run reports it after the last flush.
type output struct {
	*bufio.Writer
	terminal bool
}

func newOutput(w io.Writer, terminal bool) *output {
	return &output{Writer: bufio.NewWriterSize(w, outputBuffer), terminal: terminal}
}

// Write implements io.Writer.
func (o *output) Write(p []byte) (int, error) {
	n, err := o.Writer.Write(p)
	if err == nil && o.terminal && bytes.IndexByte(p, '\n') >= 0 {
		err = o.Flush()
	}
	return n, err
}

// Show flushes an unfinished line, such as a prompt, if the output is a terminal.
func (o *output) Show() {
	if o.terminal {
		o.Flush() // the error stays with the writer
	}
}

// sprintf is fmt.Sprintf with all strings and errors among args made printable. The
// format "%s" passes a finished text, such as a table, unchanged.
func sprintf(format string, args ...any) string {
	if format == "%s" {
		return fmt.Sprintf(format, args...)
	}
	safe := slices.Clone(args)
	for i, arg := range args {
		switch arg := arg.(type) {
		case string:
			safe[i] = sheep.Printable(arg)
		case error:
			safe[i] = sheep.Printable(arg.Error())
		}
	}
	return fmt.Sprintf(format, safe...)
}

// bold is an argument of print that a terminal shows in bold type.
type bold string

func (b bold) String() string { return "\x1b[1m" + sheep.Printable(string(b)) + "\x1b[0m" }

// escapeC1 escapes the control characters from U+007F to U+009F in JSON. Package json
// leaves them as they are, and some terminals act on them.
func escapeC1(text string) string {
	var b strings.Builder
	for _, r := range text {
		if r != '\n' && unicode.IsControl(r) {
			fmt.Fprintf(&b, `\u%04x`, r)
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}
