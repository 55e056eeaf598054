package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestAWordIsAStoreOnlyIfItExists(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.Mkdir("store", 0o700); err != nil {
		t.Fatal(err)
	}
	for arg, want := range map[string]bool{"status": false, "./status": true, "store": true} {
		if _, err := parse([]string{arg}, os.Getwd); (err == nil) != want {
			t.Errorf("sheep %s: %v", arg, err)
		}
	}
}

func TestLogAndPidFileFollowNoLinks(t *testing.T) {
	for name, plant := range map[string]func(victim, path string) error{
		"symbolic link": os.Symlink,
		"hard link":     os.Link,
		"FIFO":          func(_, path string) error { return syscall.Mkfifo(path, 0o600) },
	} {
		dir := t.TempDir()
		victim, path := filepath.Join(dir, "victim"), filepath.Join(dir, "sheep.log")
		if err := errors.Join(os.WriteFile(victim, []byte("precious"), 0o600), plant(victim, path)); err != nil {
			t.Fatal(err)
		}
		_, pidErr := openPidFile(path, 0)
		_, logErr := openLogs(config{processConfig: processConfig{logs: logConfig{dir: dir}}})
		for _, err := range []error{pidErr, logErr} {
			if err == nil || !strings.Contains(err.Error(), path) || !strings.Contains(err.Error(), "remove it") {
				t.Errorf("%s: %v", name, err)
			}
		}
		if got, _ := os.ReadFile(victim); string(got) != "precious" {
			t.Errorf("%s: the victim has %q", name, got)
		}
	}
}
