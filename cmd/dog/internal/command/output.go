package command

import (
	"bufio"
	"bytes"
	"io"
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
