package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"

	"sheepdog/cmd/internal/daemon"
)

// background starts another dog that outlives this one, and returns when it is ready.
func background(_ context.Context, args []string) error {
	return daemon.Start(append([]string{os.Args[0]}, args...), os.Environ())
}

// loadNBD loads the kernel's module.
func loadNBD(ctx context.Context) error {
	if out, err := exec.CommandContext(ctx, "modprobe", "nbd").CombinedOutput(); err != nil {
		return fmt.Errorf("modprobe nbd: %w: %s", err, out)
	}
	return nil
}
