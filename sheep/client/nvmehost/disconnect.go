package nvmehost

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"sheepdog/sheep/base/wait"
)

// idleTimeout is how long Disconnect waits for the users of a device. udev opens a device briefly
// after each program that has written it.
const idleTimeout = 3 * time.Second

// Disconnect flushes the device with a name or a path, and ends all its paths. It reports whether
// there was such a device. It refuses with ErrBusy while the device is mounted or open. With force it
// neither refuses nor flushes.
func (h Host) Disconnect(ctx context.Context, nameOrPath string, force bool) (existed bool, _ error) {
	d, err := h.Find(nameOrPath)
	if err != nil || len(d.Paths) == 0 {
		return false, err
	}
	if !force && d.Path != "" {
		if err := h.settle(ctx, d); err != nil {
			return true, fmt.Errorf("disconnect %s: %w", d.Name, err)
		}
	}
	for _, p := range d.Paths {
		if err := write(h.file(controllers, p.Controller, "delete_controller"), "1"); err != nil && !errors.Is(err, os.ErrNotExist) {
			return true, fmt.Errorf("disconnect %s: %w", d.Name, err)
		}
	}
	return true, nil
}

// settle waits until nobody uses the device, and flushes it.
func (h Host) settle(ctx context.Context, d Device) error {
	if !d.Live() {
		return fmt.Errorf("%w: it has no path by which to flush it; -f gives it up", ErrBusy)
	}
	ctx, cancel := context.WithTimeout(ctx, idleTimeout)
	defer cancel()
	for {
		if err := h.flushIdle(d.Path); !errors.Is(err, ErrBusy) || wait.Sleep(ctx, 4*pollInterval) != nil {
			return err
		}
	}
}

// flushIdle flushes a device unless it is in use. The kernel would end the paths of an open device
// too, and it knows only of exclusive users, which QEMU is not.
func (h Host) flushIdle(path string) error {
	descriptors, _ := filepath.Glob(h.file("proc/[0-9]*/fd/*"))
	for _, fd := range descriptors {
		if to, _ := os.Readlink(fd); to == path || strings.HasPrefix(to, path+"p") {
			return fmt.Errorf("%w: process %s has %s open", ErrBusy, filepath.Base(filepath.Dir(filepath.Dir(fd))), to)
		}
	}
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_EXCL, 0)
	if errors.Is(err, syscall.EBUSY) {
		return fmt.Errorf("%w: unmount %s first", ErrBusy, path)
	}
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
