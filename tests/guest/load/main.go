// Load writes and verifies a file in a guest, until the file's block device grows.
//
//	load FILE NVME-DEVICE
//
// It keeps four direct requests in flight, and rests before each, so that an emulator has time to spare.
// Each round of writes ends with a line that has the live paths and the longest request:
//
//	GUEST-ROUND 2 paths, 40 ms
//
// Any error and any wrong block end the program with status 1.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"sheepdog/tests/lib/load"
)

const (
	fileSize = 4 << 20
	rest     = 100 * time.Millisecond
	round    = 500 * time.Millisecond
)

func main() {
	if err := run(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, "load:", err)
		os.Exit(1)
	}
}

func run(path, device string) error {
	osFile, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL|syscall.O_DIRECT, 0o600)
	if err != nil {
		return err
	}
	defer osFile.Close()
	if err := osFile.Truncate(fileSize); err != nil { // first writes then go through the journal
		return err
	}
	ctx, f, grown := context.Background(), &file{f: osFile}, make(chan struct{})
	l := load.New(load.Config{Seed: 1, FlushEvery: 8, Timeout: time.Hour}, fileSize)
	go func() {
		defer close(grown)
		report(l, f, filepath.Join("/sys/block", filepath.Base(device), "size"))
	}()
	if err := l.Run(ctx, grown, f); err != nil {
		return err
	}
	if fmt.Println(l.Stats()); l.FailedFlushes() > 0 {
		return errors.New("a flush has failed")
	}
	return l.Verify(ctx, f, false)
}

// report prints the rounds until the content of a file changes.
func report(l *load.Load, f *file, sizeFile string) {
	size, writes := read(sizeFile), int64(0)
	for ; read(sizeFile) == size; time.Sleep(round) {
		if now := l.Writes(); now > writes {
			writes = now
			fmt.Printf("GUEST-ROUND %d paths, %d ms\n", livePaths(), f.takeLongest().Milliseconds())
		}
	}
}

func livePaths() (n int) {
	states, _ := filepath.Glob("/sys/class/nvme/*/state")
	for _, state := range states {
		if read(state) == "live" {
			n++
		}
	}
	return n
}

func read(path string) string {
	b, _ := os.ReadFile(path)
	return string(bytes.TrimSpace(b))
}

// A file is a load.Device that times its requests.
type file struct {
	f *os.File

	mu      sync.Mutex
	longest time.Duration // guarded by mu; since takeLongest
}

func (f *file) Size() int64 { return fileSize }

// ReadAt and WriteAt need aligned memory. Go aligns a slice of whole pages.
func (f *file) ReadAt(_ context.Context, p []byte, off int64) error {
	return f.timed(func() error { _, err := f.f.ReadAt(p, off); return err })
}

func (f *file) WriteAt(_ context.Context, p []byte, off int64) error {
	return f.timed(func() error { _, err := f.f.WriteAt(p, off); return err })
}

func (f *file) Flush(context.Context) error { return f.timed(f.f.Sync) }

func (f *file) timed(request func() error) error {
	time.Sleep(rest)
	began := time.Now()
	err := request()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.longest = max(f.longest, time.Since(began))
	return err
}

func (f *file) takeLongest() (d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	d, f.longest = f.longest, 0
	return d
}
