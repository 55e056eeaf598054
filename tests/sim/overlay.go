package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// errNoFit says that a file lacks the text that an edit replaces, or has it twice.
var errNoFit = errors.New("an edit does not fit")

// An edit replaces a text that its file has once. Without old it appends to the file, or makes it.
type edit struct{ file, old, new string }

// An overlay has the edited texts of files, by their paths. The go command compiles these
// instead of the files, which stay as they are.
type overlay map[string]string

// apply makes edits to the files below dir.
func (o overlay) apply(dir string, edits ...edit) error {
	for _, e := range edits {
		path := filepath.Join(dir, e.file)
		text, ok := o[path]
		if !ok {
			b, err := os.ReadFile(path)
			if err != nil && e.old != "" {
				return fmt.Errorf("%w: %w", errNoFit, err)
			}
			text = string(b)
		}
		switch n := strings.Count(text, e.old); {
		case e.old == "":
			o[path] = text + e.new
		case n == 1:
			o[path] = strings.Replace(text, e.old, e.new, 1)
		default:
			return fmt.Errorf("%w: %s has %q %d times", errNoFit, path, e.old, n)
		}
	}
	return nil
}

// write saves the overlay in dir, and returns the value of the flag -overlay.
func (o overlay) write(dir string) (string, error) {
	replace := make(map[string]string)
	for path, text := range o {
		replace[path] = filepath.Join(dir, strings.ReplaceAll(path, "/", "_")+".txt")
		if err := os.WriteFile(replace[path], []byte(text), 0o644); err != nil {
			return "", err
		}
	}
	b, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, b, 0o644)
}

// runtimeEdits make all that happens in a synctest bubble a function of one seed, if the
// process has one processor and collects no garbage. Their files are in GOROOT/src/runtime.
var runtimeEdits = []edit{
	// All random numbers come from the seed: those of select, timers, maps and math/rand.
	{"rand.go", "", runtimeAdditions},
	{"rand.go", "\tglobalRand.state.Init(*seed)\n\tclear(seed[:])", "\t*seed = [32]byte{1}\n\tglobalRand.state.Init(*seed)\n\tclear(seed[:])"},
	{"rand.go", "\tmp := getg().m\n\tc := &mp.chacha8\n", "\tif simOn && getg().bubble != nil {\n\t\treturn simRand()\n\t}\n\tmp := getg().m\n\tc := &mp.chacha8\n"},
	{"select.go", "cheaprandn(uint32(norder + 1))", "randn(uint32(norder + 1))"},
	{"time.go", "t.rand = cheaprand()", "t.rand = uint32(simRand())"},

	// The order of a map depends neither on the processor nor on addresses. All pointers
	// have the same hash, so a map holds at most 896 of them as keys.
	{"alg.go", "\t\tcpu.X86.HasAES && // AESENC", "\t\tfalse && cpu.X86.HasAES && // AESENC"},
	{"alg.go", "&& cpu.ARM64.HasAES {", "&& false {"},
	{"hash64.go", "\ta := r8(p)\n\treturn mix(m5^8,", "\ta := r8(p)\n\tif spanOfHeap(a) != nil {\n\t\ta = 0\n\t}\n\treturn mix(m5^8,"},

	// The real clock preempts no goroutine and hands over no mutex. The seed orders the run queue.
	{"sema.go", "func internal_sync_nanotime() int64 {\n", "func internal_sync_nanotime() int64 {\n\tif simOn {\n\t\treturn 1\n\t}\n"},
	{"proc.go", "func retake(now int64) uint32 {\n", "func retake(now int64) uint32 {\n\tif simOn {\n\t\treturn 0\n\t}\n"},
	{"proc.go", "if pp.schedtick%61 == 0 && !sched.runq.empty() {", "if !simOn && pp.schedtick%61 == 0 && !sched.runq.empty() {"},
	{"proc.go", "\tif randomizeScheduler && next && randn(2) == 0 {", "\tif simOn && next && (gp.bubble == nil || simRand()&1 == 0) {"},

	// Simulated time passes while a goroutine waits for a mutex, whose holder may sleep.
	{"runtime2.go", "\twaitReasonSyncCondWait:          true,\n", "\twaitReasonSyncCondWait: true,\n" +
		"\twaitReasonSyncMutexLock: true,\n\twaitReasonSyncRWMutexLock: true,\n\twaitReasonSyncRWMutexRLock: true,\n"},

	// A process that collects no garbage spends half of its time on page faults without huge pages.
	{"mem_linux.go", "\t// Disable huge pages if the GODEBUG for it is set.\n", "\tif vmaName == \"heap\" {\n\t\tsysHugePageOS(v, n)\n\t}\n"},

	// Nor does it learn how large its stacks get, and would spend a tenth of its time on growing them.
	{"stack.go", "var startingStackSize uint32 = fixedStack", "var startingStackSize uint32 = 32 << 10"},
	{"proc.go", "newg = malg(stackMin)", "newg = malg(int32(startingStackSize) - stackSystem)"},

	// A goroutine belongs to the process of its creator, and a process can be held.
	{"runtime2.go", "\tbubble  *synctestBubble\n", "\tbubble  *synctestBubble\n\tsimProcess *simProcess\n"},
	{"proc.go", "\t\tnewg.bubble = callergp.bubble\n", "\t\tnewg.bubble, newg.simProcess = callergp.bubble, callergp.simProcess\n"},
	{"proc.go", "\tgp.bubble = nil\n", "\tgp.bubble, gp.simProcess = nil, nil\n"},
	{"proc.go", "func ready(gp *g, traceskip int, next bool) {\n", "func ready(gp *g, traceskip int, next bool) {\n\tif simHolds(gp) {\n\t\treturn\n\t}\n"},
}

// speedEdits change the project's files. SHA-1 over the zeroes of inodes would take a third of
// each run, and the nodes only compare their digests.
var speedEdits = []edit{
	{"sheep/store/read.go", "\t\"crypto/sha1\"\n", "\t\"crypto/sha1\"\n\t\"hash/crc32\"\n"},
	{"sheep/store/read.go", "h.Write(buf[:n])", "fmt.Fprintln(h, crc32.ChecksumIEEE(buf[:n]))"},
}

// runtimeAdditions has the functions that world/seeded.go declares.
const runtimeAdditions = `
var (
	simOn        bool
	simState     uint64
	simProcesses [16]simProcess
)

type simProcess struct {
	oneIn uint64
	held  gQueue
}

//go:linkname simSeed
func simSeed(seed uint64) { simOn, simState = true, seed }

//go:nosplit
func simRand() uint64 {
	simState += 0x9e3779b97f4a7c15
	z := (simState ^ simState>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

//go:linkname simEnter
func simEnter(process int) { getg().simProcess = &simProcesses[process] }

func simHolds(gp *g) bool {
	p := gp.simProcess
	if p == nil || p.oneIn == 0 || !gp.waitreason.isIdleInSynctest() || simRand()%p.oneIn != 0 {
		return false
	}
	p.held.pushBack(gp)
	return true
}

//go:linkname simHold
func simHold(process int, oneIn uint64) {
	p := &simProcesses[process]
	p.oneIn = 0
	for !p.held.empty() {
		goready(p.held.pop(), 0)
	}
	p.oneIn = oneIn
}
`
