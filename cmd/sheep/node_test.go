package main

import (
	"os"
	"strconv"
	"testing"
)

func TestActivatedSockets(t *testing.T) {
	self := strconv.Itoa(os.Getpid())
	for _, test := range []struct {
		name, pid, fds string
		want           int
	}{
		{"two sockets", self, "2", 2},
		{"no systemd", "", "", 0},
		{"sockets of the parent", strconv.Itoa(os.Getppid()), "2", 0},
		{"a negative number", self, "-1", 0},
		{"too many", self, "1025", 0},
	} {
		t.Setenv("LISTEN_PID", test.pid)
		t.Setenv("LISTEN_FDS", test.fds)
		if got := activatedSockets(); got != test.want {
			t.Errorf("%s: got %d, want %d", test.name, got, test.want)
		}
	}
}
