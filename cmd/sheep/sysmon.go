package main

import (
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"

	"sheepdog/cmd/internal/daemon"
)

// sysmonSlack is the timer slack of all threads of sheep, in nanoseconds.
//
// While a thread waits for the disk, the Go runtime's sysmon thread wakes up every 20
// µs. That took a sixth of the processor time of single durable writes, and the
// runtime has no setting for it. But the kernel may delay a wake-up by the thread's
// timer slack, 50 µs by default. A thread inherits its slack and keeps it across an
// exec. So sheep sets the slack and executes itself, and the new sysmon inherits it.
//
// A slack of 1 ms was too much: idle threads took over work too late.
const sysmonSlack = 300_000

// withSlack calls start on a thread that has sysmonSlack, so that the started program
// inherits it. If the kernel refuses the slack, the program only needs more processor
// time.
func withSlack(start func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, sysmonSlack, 0, 0, 0)
	defer unix.Prctl(unix.PR_SET_TIMERSLACK, 0, 0, 0, 0) // the default of this thread
	return start()
}

// reexecWithSlack replaces this process by a sheep that has sysmonSlack. It returns
// only if that fails; sheep then runs without the slack.
func (p *program) reexecWithSlack(st reexecState) {
	exe, err := daemon.Executable()
	if err != nil {
		return
	}
	st.Reexecuted = true
	_ = withSlack(func() error { return syscall.Exec(exe, p.args, st.environment()) })
}
