package packaging_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
)

const tutorial, readme = "../../docs/start.md", "../../README.md"

func TestTheReadmeShowsStepsOfTheTutorial(t *testing.T) {
	rest := stepsOf(t, tutorial)
	for _, s := range stepsOf(t, readme) {
		i := slices.Index(rest, s)
		if i < 0 {
			t.Fatalf("the tutorial lacks this step, or has it earlier:\n%s\n%s", s.command, s.output)
		}
		rest = rest[i+1:]
	}
}

// TestTheTutorial runs the commands of the tutorial as they are written, and compares their output.
func TestTheTutorial(t *testing.T) {
	t.Parallel()
	harness.Need(t, "qemu-img", "qemu-system-x86_64")
	h := harness.NewHosts(t, 3, func(int) []string { return nil })
	machines := []*machine{bootMachine(t, h, 0), bootMachine(t, h, 1), bootMachine(t, h, 2)}
	installGuest(t, machines[0])
	boots := 0
	for _, s := range stepsOf(t, tutorial) {
		m := machines[s.machine]
		if s.command == "dog node list" || s.command == "dog cluster health" { // the reader repeats these
			h.Until(s.command, func(context.Context) error {
				output, _ := m.try(s.command) // the status of health is 1 for "degraded"
				return s.compare(output)
			})
		} else if err := s.compare(m.run(s.command)); err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(s.command, "qemu-system") {
			boots++
			if got := machines[0].run("dog vdi read web 512 1 | od -An -tu1"); strings.TrimSpace(got) != fmt.Sprint(boots) {
				t.Fatalf("after boot %d the guest has counted %q", boots, got)
			}
		}
	}
	if boots == 0 {
		t.Error("the tutorial boots no guest")
	}
}

func (s step) compare(output string) error {
	if !s.shows(output) {
		return fmt.Errorf("m%d# %s\n%sthe page shows:\n%s", s.machine+1, s.command, output, s.output)
	}
	return nil
}

// bootCode is the operating system of the guest. It counts its boots in the second sector
// of its disk, and powers off. So a boot takes a second, even in an emulator.
var bootCode = []byte{
	0x31, 0xc0, //       xor ax, ax
	0x8e, 0xd8, //       mov ds, ax
	0x8e, 0xc0, //       mov es, ax
	0xbb, 0x00, 0x7e, // mov bx, 0x7e00  the buffer
	0xb9, 0x02, 0x00, // mov cx, 2       the sector
	0xba, 0x80, 0x00, // mov dx, 0x80    the disk
	0xb8, 0x01, 0x02, // mov ax, 0x0201  read one sector
	0xcd, 0x13, //       int 0x13
	0xfe, 0x07, //       inc byte [bx]
	0xb8, 0x01, 0x03, // mov ax, 0x0301  write one sector
	0xcd, 0x13, //       int 0x13
	0xba, 0x04, 0x06, // mov dx, 0x604   ACPI's control register
	0xb8, 0x00, 0x20, // mov ax, 0x2000  power off
	0xef, //             out dx, ax
	0xf4, //             hlt
}

// installGuest puts guest.qcow2 into the home directory of m.
func installGuest(t *testing.T, m *machine) {
	t.Helper()
	image := make([]byte, 1<<20)
	copy(image, bootCode)
	copy(image[510:], "\x55\xaa")
	if err := os.WriteFile(filepath.Join(m.dir, "guest.raw"), image, 0o600); err != nil {
		t.Fatal(err)
	}
	m.run("qemu-img convert -f raw -O qcow2 guest.raw guest.qcow2")
}

// A machine is a root shell on a host, with its own processes, /etc, /run and /var/lib.
// Its processes end with the shell.
type machine struct {
	t      *testing.T
	dir    string // the home directory; it also holds the private directories
	input  io.Writer
	output *bufio.Reader
}

// setUp runs in the home directory. The directories of the other machines are its
// siblings, and have their addresses as names. A nested KVM may hang, so QEMU gets none.
const setUp = `set -e
unset SHEEPDOG_CLUSTER_KEY
mkdir -p etc run var/lib
cp -a /etc/{passwd,group,ld.so.cache,alternatives} etc
for dir in etc run var/lib; do mount -n --bind $dir /$dir; done
if [ -e /dev/kvm ]; then mount -n --bind /dev/null /dev/kvm; fi
scp() { cp "$1" "$2" "../${3/:/}"; }
set +e`

func bootMachine(t *testing.T, h *harness.Hosts, i int) *machine {
	t.Helper()
	dir := filepath.Join(h.Dir, harness.HostAddr(i))
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	shell := exec.Command(h.Program(i, "unshare"), "--pid", "--kill-child", "--mount-proc", "bash")
	shell.Dir = dir
	shell.Env = []string{"HOME=" + dir, "PATH=" + filepath.Dir(harness.Build(t).Sheep) + ":" + os.Getenv("PATH")}
	shell.Stderr = t.Output()
	input, err := shell.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	output, err := shell.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := harness.Spawn(shell); err != nil {
		t.Fatal(err)
	}
	m := &machine{t: t, dir: dir, input: input, output: bufio.NewReader(output)}
	t.Cleanup(func() {
		input.Close()
		shell.Wait()
		if log, _ := os.ReadFile(filepath.Join(dir, "var/lib/sheepdog/sheep.log")); t.Failed() {
			t.Logf("the log of m%d:\n%s", i+1, log)
		}
	})
	m.run(setUp)
	return m
}

// try runs a command, and returns both of its outputs and whether it has succeeded.
func (m *machine) try(command string) (output string, ok bool) {
	m.t.Helper()
	const end = "(end of the command) "
	fmt.Fprintf(m.input, "{ %s\n} </dev/null 2>&1; echo \"%s$?\"\n", command, end)
	for {
		line, err := m.output.ReadString('\n')
		text, status, done := strings.Cut(line, end)
		output += text
		if err != nil {
			m.t.Fatalf("%s: the shell has exited:\n%s", command, output)
		}
		if done {
			return output, status == "0\n"
		}
	}
}

// run ends the test if the command fails.
func (m *machine) run(command string) string {
	m.t.Helper()
	output, ok := m.try(command)
	m.t.Logf("%s# %s\n%s", filepath.Base(m.dir), command, output)
	if !ok {
		m.t.Fatal("the command has failed")
	}
	return output
}
