package rig

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
)

// An OpenDisk is a process that keeps a disk open and takes commands: qemu-io, or libnbd's shell.
// Both say "failed" when a command fails.
type OpenDisk struct {
	t       *testing.T
	PID     int
	prompt  string
	sent    string // the last command
	in      io.Writer
	answers *bufio.Reader
	Close   func() // closes the disk in order
}

// openLifetime bounds the life of an openDisk, so that a request without an answer cannot
// hang the test.
const openLifetime = 5 * time.Minute

// OpenQEMUIO opens a volume with qemu-io.
func OpenQEMUIO(t *testing.T, program, url string) *OpenDisk {
	t.Helper()
	return StartOpenDisk(t, "qemu-io> ", program, "-f", "raw", "-t", "writeback", url)
}

// libnbdShell takes Python's statements. Unlike qemu-io it reports the result of a flush, and
// connects again only when it is told to.
const libnbdShell = `
import sys
def connect():
    global h
    h = nbd.NBD()
    h.connect_uri(uri)
def write(pattern, offset=0, size=4096):
    h.pwrite(bytes([pattern]) * size, offset)
def flush():
    h.flush()
line = "connect()"
while line:
    try:
        exec(line)
    except nbd.Error as e:
        print("failed:", e)
    print("nbdsh> ", end="", flush=True)
    line = sys.stdin.readline()
if h.aio_is_ready():
    h.shutdown()
`

// OpenLibnbd opens a volume with nbdsh.
func OpenLibnbd(t *testing.T, nbdsh, uri string) *OpenDisk {
	t.Helper()
	return StartOpenDisk(t, "nbdsh> ", nbdsh, "-c", fmt.Sprintf("uri = %q", uri), "-c", libnbdShell)
}

// StartOpenDisk starts a client that takes commands at a prompt.
func StartOpenDisk(t *testing.T, prompt, program string, args ...string) *OpenDisk {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), openLifetime)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), "PATH=/usr/bin:/bin") // the interpreter that has libnbd's module
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	cmd.Stderr = cmd.Stdout
	if err := errors.Join(inErr, outErr, harness.Spawn(cmd)); err != nil {
		t.Fatal(err)
	}
	d := &OpenDisk{t: t, PID: cmd.Process.Pid, prompt: prompt, sent: "open", in: in, answers: bufio.NewReader(out), Close: func() {
		in.Close()
		cmd.Wait()
	}}
	t.Cleanup(d.Close)
	d.Succeeded()
	return d
}

// Do runs one command and ends the test if it fails.
func (d *OpenDisk) Do(command string) {
	d.t.Helper()
	d.Send(command)
	d.Succeeded()
}

// Fails runs one command and ends the test unless it fails. It returns the complaint.
func (d *OpenDisk) Fails(command string) string {
	d.t.Helper()
	d.Send(command)
	return d.Failed()
}

// Send starts a command. The caller gets the result from succeeded, failed or answer.
func (d *OpenDisk) Send(command string) {
	d.t.Helper()
	d.sent = command
	if _, err := fmt.Fprintln(d.in, command); err != nil {
		d.t.Fatal(err)
	}
}

// Succeeded waits for the answer to the last command, which has to succeed.
func (d *OpenDisk) Succeeded() {
	d.t.Helper()
	if said, ok := d.Answer(); !ok {
		d.t.Fatalf("%s%s\n%s", d.prompt, d.sent, said)
	}
}

// Failed waits for the answer to the last command, which has to fail, and returns it.
func (d *OpenDisk) Failed() string {
	d.t.Helper()
	said, ok := d.Answer()
	if ok {
		d.t.Fatalf("%s%s has succeeded, and must fail\n%s", d.prompt, d.sent, said)
	}
	return said
}

// Answer reads up to the next prompt, and reports whether the command has succeeded.
func (d *OpenDisk) Answer() (said string, ok bool) {
	d.t.Helper()
	var text []byte
	for !bytes.HasSuffix(text, []byte(d.prompt)) {
		b, err := d.answers.ReadByte()
		if err != nil {
			d.t.Fatalf("%s%s: %v\n%s", d.prompt, d.sent, err, text)
		}
		text = append(text, b)
	}
	said = strings.TrimSuffix(string(text), d.prompt)
	return said, !strings.Contains(said, "failed")
}
