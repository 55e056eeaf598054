package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"sheepdog/tests/lib/harness"
)

// cpu returns the processor time that the daemons have used.
func cpu(nodes ...*harness.Node) time.Duration {
	var ticks int64
	for _, n := range nodes {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", n.Pid()))
		if err != nil {
			continue
		}
		_, rest, _ := strings.Cut(string(b), ") ")
		fields := strings.Fields(rest) // the state is the first: user and system time are 14 and 15 of all
		for _, f := range fields[11:13] {
			v, _ := strconv.ParseInt(f, 10, 64)
			ticks += v
		}
	}
	return time.Duration(ticks) * time.Second / 100
}

// settledCPU is cpu once the daemons rest. The work that they have put off counts too.
func settledCPU(nodes ...*harness.Node) time.Duration {
	for before := cpu(nodes...); ; {
		time.Sleep(100 * time.Millisecond)
		now := cpu(nodes...)
		if now-before <= 10*time.Millisecond {
			return now
		}
		before = now
	}
}

// written returns the bytes that a daemon has written to its disk.
func written(t *bench, n *harness.Node) (bytes int64) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", n.Pid()))
	if _, rest, _ := strings.Cut(string(b), "\nwrite_bytes:"); err == nil {
		_, err = fmt.Sscan(rest, &bytes)
	}
	if err != nil {
		t.Fatal(err)
	}
	return bytes
}
