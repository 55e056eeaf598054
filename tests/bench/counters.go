package main

import (
	"bufio"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// metricsAddr is where each node of a site serves its metrics, in its own namespace.
const metricsAddr = "127.0.0.1:9100"

// number returns the field with the given index of the numbers that follow label in text.
func (s *site) number(text, label string, index int) int64 {
	_, rest, _ := strings.Cut(text, label)
	fields := strings.Fields(rest)
	if len(fields) <= index {
		s.t.Fatalf("found no counter %q", label)
	}
	n, err := strconv.ParseFloat(fields[index], 64)
	s.check(err)
	return int64(n)
}

// proc returns a number of a file that the kernel has for the process of a node.
func (s *site) proc(node int, file, label string, index int) int64 {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", s.Nodes[node].Pid(), file))
	s.check(err)
	return s.number(string(b), label, index)
}

// sum adds a counter of all running nodes.
func (s *site) sum(counter func(node int) int64) (sum int64) {
	for _, i := range s.Up() {
		sum += counter(i)
	}
	return sum
}

// received returns the bytes that other machines have sent to a node, in all its lives.
func (s *site) received(node int) int64 { return s.proc(node, "net/dev", "eth0:", 0) }

// packets is received for packets.
func (s *site) packets(node int) int64 { return s.proc(node, "net/dev", "eth0:", 1) }

// traffic is received with the bytes that the node's machine has sent to itself.
func (s *site) traffic(node int) int64 { return s.received(node) + s.proc(node, "net/dev", "lo:", 0) }

// read returns the bytes that the process of a node has read, from files and sockets.
func (s *site) read(node int) int64 { return s.proc(node, "io", "rchar:", 0) }

// cpu returns the processor time of the process of a node, in nanoseconds.
func (s *site) cpu(node int) int64 { return int64(cpu(s.Nodes[node])) }

// syncs returns how often the store of a node has synced a file.
func (s *site) syncs(node int) int64 {
	var conn net.Conn
	s.On(node, func() (err error) { conn, err = net.Dial("tcp", metricsAddr); return err })
	defer conn.Close()
	_, err := fmt.Fprintf(conn, "GET /metrics HTTP/1.0\r\nHost: %s\r\n\r\n", metricsAddr)
	s.check(err)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	s.check(err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	s.check(err)
	return s.number(string(text), `stage_duration_seconds_count{stage="sync"}`, 0)
}

// space returns the bytes that the store of a node takes on its drive.
func (s *site) space(node int) (bytes int64) {
	s.check(filepath.WalkDir(s.Nodes[node].Dir, func(path string, _ fs.DirEntry, _ error) error {
		var st syscall.Stat_t
		if syscall.Lstat(path, &st) == nil { // a temporary file may be gone
			bytes += st.Blocks * 512
		}
		return nil
	}))
	return bytes
}

// objects returns how many objects a node has.
func (s *site) objects(node int) int {
	files, err := filepath.Glob(filepath.Join(s.Nodes[node].Dir, "obj", strings.Repeat("[0-9a-f]", 16)))
	s.check(err)
	return len(files)
}
