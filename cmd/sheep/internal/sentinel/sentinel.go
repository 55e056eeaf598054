// Package sentinel tells the cluster that a sheep has been killed while its machine lives on.
//
// The sentinel is a second process of the same program. It holds a pidfd of the sheep, and the
// latest gossip.Will that the sheep has sent it through a pipe. When the kernel reports that the
// sheep has exited with all its threads, the sentinel executes that will and exits.
//
// It acts on nothing else: not on a closed pipe, not on a signal, and not on a timeout. If it fails
// or is killed, the cluster waits for the sheep's lease.
package sentinel

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"sheepdog/sheep/cluster/driver/gossip"
)

const (
	// name is the sentinel's in the process table. Scripts find sheep by their own name.
	name = "sentinel"

	// variable is in the sentinel's environment. The pipe is its standard input.
	variable = "SHEEPDOG_SENTINEL"
	pidfd    = 3
)

// A Sentinel watches this process.
type Sentinel struct {
	cmd   *exec.Cmd
	wills *os.File
}

// Start starts a sentinel. The program must call Main first. It needs Linux 5.3.
func Start() (*Sentinel, error) {
	fd, err := unix.PidfdOpen(os.Getpid(), 0)
	if err != nil {
		return nil, fmt.Errorf("open a pidfd: %w", err)
	}
	self := os.NewFile(uintptr(fd), "pidfd")
	defer self.Close()
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer r.Close()
	cmd := &exec.Cmd{
		Path: "/proc/self/exe", Args: []string{name, strconv.Itoa(os.Getpid())}, Env: []string{variable + "=1", "GOMAXPROCS=1"},
		Dir: "/", Stdin: r, ExtraFiles: []*os.File{self},
	}
	if err := cmd.Start(); err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return &Sentinel{cmd, w}, nil
}

// patience bounds the wait for a sentinel that does not read.
const patience = time.Second

// Bequeath replaces the will. Calls must not overlap.
func (s *Sentinel) Bequeath(w gossip.Will) error {
	if err := s.wills.SetWriteDeadline(time.Now().Add(patience)); err != nil {
		return err
	}
	return json.NewEncoder(s.wills).Encode(w)
}

// Dismiss ends the sentinel, which sends nothing.
func (s *Sentinel) Dismiss() {
	_ = s.cmd.Process.Kill() // fails only if it has exited
	_ = s.cmd.Wait()         // reports the signal
	s.wills.Close()
}

// Main returns at once unless this process is a sentinel. Otherwise it never returns.
func Main() {
	if os.Getenv(variable) == "" {
		return
	}
	// A terminal and a service manager send these to all processes of the sheep.
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)
	_ = os.WriteFile("/proc/self/comm", []byte(name), 0) // else it is "exe"
	if err := watch(); err != nil {
		os.Exit(1)
	}
	os.Exit(0)
}

// watch reads wills until the pipe ends, as it does when the sheep exits. It then waits for the
// proof of that exit.
func watch() error {
	var will gossip.Will
	for in := json.NewDecoder(os.Stdin); ; {
		var next gossip.Will
		if in.Decode(&next) != nil {
			break
		}
		will = next
	}
	if err := awaitExit(); err != nil {
		return err
	}
	conn, err := net.ListenPacket("udp", "")
	if err != nil {
		return err
	}
	defer conn.Close()
	will.Execute(conn)
	return nil
}

// awaitExit returns nil when the process of the pidfd has exited.
func awaitExit() error {
	fds := []unix.PollFd{{Fd: pidfd, Events: unix.POLLIN}}
	for {
		_, err := unix.Poll(fds, -1)
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return err
		case fds[0].Revents&unix.POLLIN != 0:
			return nil
		default:
			return fmt.Errorf("the pidfd reports the events %#x", fds[0].Revents)
		}
	}
}
