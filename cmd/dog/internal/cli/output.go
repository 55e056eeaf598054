package cli

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode"

	"sheepdog/sheep"
	"sheepdog/sheep/base/units"
)

// outputBuffer is the size of the buffer of standard output. Scripts that merge both
// streams expect a command's errors before its output, so the buffer must hold a usual
// output whole.
const outputBuffer = 64 << 10

// An Output is standard output. It is line-buffered on a terminal and fully buffered
// elsewhere. A write error sticks, and Run reports it after the last flush.
type Output struct {
	*bufio.Writer
	Terminal bool
}

func newOutput(w io.Writer, terminal bool) *Output {
	return &Output{Writer: bufio.NewWriterSize(w, outputBuffer), Terminal: terminal}
}

// Write implements io.Writer.
func (o *Output) Write(p []byte) (int, error) {
	n, err := o.Writer.Write(p)
	if err == nil && o.Terminal && bytes.IndexByte(p, '\n') >= 0 {
		err = o.Flush()
	}
	return n, err
}

// Show flushes an unfinished line, such as a prompt, if the output is a terminal.
func (o *Output) Show() {
	if o.Terminal {
		o.Flush() // the error stays with the writer
	}
}

// Sprintf is fmt.Sprintf with all strings and errors among args made printable. The
// format "%s" passes a finished text, such as a table, unchanged.
func Sprintf(format string, args ...any) string {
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

// Bold is an argument of Print that a terminal shows in bold type.
type Bold string

func (b Bold) String() string { return "\x1b[1m" + sheep.Printable(string(b)) + "\x1b[0m" }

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

// Result sets what the command prints with --json. It is printed even if the command then fails.
func (s *Session) Result(v any) { s.result = &v }

// Flush prints everything so far, for a command that continues for long. That includes the result.
func (s *Session) Flush() error { return cmp.Or(s.printResult(), OutputFailed(s.Out.Flush())) }

func (s *Session) printResult() error {
	if !s.JSON || s.result == nil || s.printed {
		return nil
	}
	s.printed = true
	if s.Env.Observe != nil {
		s.Env.Observe(*s.result)
	}
	var text strings.Builder
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	if err := e.Encode(*s.result); err != nil {
		return err
	}
	_, err := io.WriteString(s.Out, escapeC1(text.String()))
	return OutputFailed(err)
}

// Data calls write for a result that is bytes of any length. With --json they become the field "data",
// in base64. The JSON stays incomplete if write fails.
func (s *Session) Data(write func(io.Writer) error) error {
	if !s.JSON {
		return write(s.Out.Writer)
	}
	s.printed = true
	s.Out.WriteString("{\n  \"data\": \"") // an error stays with the writer
	w := base64.NewEncoder(base64.StdEncoding, s.Out.Writer)
	if err := write(w); err != nil {
		return err
	}
	w.Close()
	_, err := s.Out.WriteString("\"\n}\n")
	return OutputFailed(err)
}

// Print prints on standard output, as Sprintf formats. It prints nothing with --json. Only a script
// that asks for raw output gets the exact bytes of names.
func (s *Session) Print(format string, args ...any) {
	switch {
	case s.JSON:
	case s.Raw && !s.Out.Terminal:
		fmt.Fprintf(s.Out, format, args...)
	default:
		fmt.Fprint(s.Out, Sprintf(format, args...))
	}
}

// Header prints the head of a table, unless the output is raw.
func (s *Session) Header(text string) {
	if !s.Raw {
		s.Print("%s", text)
	}
}

// Time formats t in the zone of this run.
func (s *Session) Time(t time.Time, layout string) string { return t.In(s.Env.Location).Format(layout) }

// Warn prints a line on standard error. It is safe for concurrent use.
func (s *Session) Warn(format string, args ...any) {
	s.app.stderr.Lock()
	defer s.app.stderr.Unlock()
	fmt.Fprintln(s.Env.Stderr, Sprintf(format, args...))
}

// Hint is warn for a line that C's dog does not print. Only a terminal gets it, because
// scripts compare all output.
func (s *Session) Hint(format string, args ...any) {
	if s.Interactive() {
		s.Warn(format, args...)
	}
}

// Interactive reports whether standard error is a terminal.
func (s *Session) Interactive() bool { return s.Env.StderrWidth > 0 }

// Size formats n bytes: as a plain number with -r, otherwise with a unit.
func (s *Session) Size(n uint64) string {
	if s.Raw {
		return units.Raw(n)
	}
	return units.Human(n)
}

// Escape puts a backslash before each white-space character and backslash.
func Escape(name string) string {
	var b strings.Builder
	for i := range len(name) {
		if strings.IndexByte(" \t\n\v\f\r\\", name[i]) >= 0 {
			b.WriteByte('\\')
		}
		b.WriteByte(name[i])
	}
	return b.String()
}

// Dash returns s, or a dash where a column would be empty.
func Dash(s string) string { return cmp.Or(s, "-") }

// Caution returns the drawing that precedes a dangerous question, with up to five
// lines of text beside it.
func Caution(lines ...string) string {
	drawing := []string{`    __`, `   ()'` + "`" + `;`, `   /\|` + "`", `  /  |   `, `(/_)_|_  `}
	at := len(drawing) - len(lines)
	for i, line := range lines {
		drawing[at+i] = fmt.Sprintf("%-9s%s", drawing[at+i], line)
	}
	return strings.Join(drawing, "\n")
}

// Sure is the question that ends a warning.
const Sure = "Are you sure you want to continue? [yes/no]: "

// Confirm prints a question and reads the answer. Anything but yes is a failure.
func (s *Session) Confirm(question string) error {
	fmt.Fprint(s.prompts(), question)
	s.Out.Show()
	line := readLine(s.Env.Stdin) // no answer is no
	if len(line) >= 3 && strings.EqualFold(line[:3], "yes") {
		return nil
	}
	return Fail(ExitFailure, "Aborted: nothing was changed")
}

// readLine reads one line without buffering, because the next line may answer another
// question.
func readLine(r io.Reader) string {
	var line []byte
	for b := make([]byte, 1); ; {
		n, err := r.Read(b)
		line = append(line, b[:n]...)
		if err != nil || n == 1 && b[0] == '\n' {
			return string(line)
		}
	}
}

// prompts returns the stream for text that is no part of a result.
func (s *Session) prompts() io.Writer {
	if s.JSON {
		return s.Env.Stderr
	}
	return s.Out
}

// Ask is Confirm unless the user has forced the command.
func (s *Session) Ask(force bool, question string) error {
	if force {
		return nil
	}
	return s.Confirm(question)
}

// ConfirmCopies asks before it allows more copies than there are nodes.
func (s *Session) ConfirmCopies(force bool, copies int) error {
	have := len(s.Members)
	return s.Ask(force || copies <= have, fmt.Sprintf("Number of copies (%d) is larger than number of nodes (%d).\n%s", copies, have, Sure))
}
