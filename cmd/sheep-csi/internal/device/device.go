// Package device makes volumes block devices of this machine.
//
// It uses the kernel's NBD client, and where that is missing a loop device on a file of sheepfs.
// A volume may ask for the kernel's NVMe/TCP host instead.
//
// Each device outlives this process. A directory has a symbolic link to each, so that the next
// process finds it. A link is only a hint: it counts while the kernel says that the device has
// that volume. So a restart of the machine needs no cleaning.
package device

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"sheepdog/nbd/attach"
	"sheepdog/sheep/base/wait"
)

// A Config says how to reach volumes. It needs NBD or Sheepfs.
type Config struct {
	Dir     string           // for the links; it must outlive the process
	NBD     []attach.Address // of sheep
	Sheepfs string           // where another process has mounted sheepfs
	NVMe    NVMeConfig       // for the volumes that ask for it; may be zero
	Log     *slog.Logger
}

// A Key names a device. A volume may have a writable and a read-only one.
type Key struct {
	Volume   string
	ReadOnly bool
}

// A Device is a volume that is attached.
type Device struct {
	Key
	Path string // of its node
}

// A way is a kind of device.
type way interface {
	// attach makes a device. It calls record as early as it knows the path.
	attach(ctx context.Context, k Key, record func(path string) error) error
	// holds reports whether the kernel has the volume at the path.
	holds(d Device) (bool, error)
	// refresh asks the device to take the size of its volume. That may have no effect yet.
	refresh(d Device) error
	// detach ends a device, at the latest when its last user closes it.
	detach(ctx context.Context, d Device) error
}

// A Set is the devices of the driver on this machine. Calls about one volume must not overlap.
type Set struct {
	dir  string
	nbd  *nbdWay
	nvme *nvmeWay
	loop loopWay
	log  *slog.Logger
}

// Open returns the set that cfg.Dir records.
func Open(cfg Config) (*Set, error) {
	s := &Set{dir: cfg.Dir, nbd: newNBD(cfg.NBD, cfg.Log), loop: loopWay{cfg.Sheepfs}, log: cfg.Log}
	s.nvme = &nvmeWay{NVMeConfig: cfg.NVMe, log: cfg.Log}
	return s, errors.Join(os.MkdirAll(s.link(Key{}), 0o700), os.MkdirAll(s.link(Key{ReadOnly: true}), 0o700))
}

// Run keeps the NBD devices connected until ctx ends, also those of an earlier process. Without
// it they work until their sheep stops, and then wait. Run also adds the paths that NVMe devices lack.
func (s *Set) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { s.nvme.run(ctx, s.Find) })
	s.nbd.run(ctx, s.all)
}

// link returns the path of the link of a device.
func (s *Set) link(k Key) string {
	if k.ReadOnly {
		return filepath.Join(s.dir, "ro", k.Volume)
	}
	return filepath.Join(s.dir, "rw", k.Volume)
}

func (s *Set) wayOf(d Device) way {
	if _, ok := attach.ParseDevice(d.Path); ok {
		return s.nbd
	}
	if isNVMe(d) {
		return s.nvme
	}
	return s.loop
}

// Find returns the device of a key, if there is one.
func (s *Set) Find(k Key) (d Device, found bool, err error) {
	d.Key = k
	if d.Path, err = os.Readlink(s.link(k)); err == nil {
		found, err = s.wayOf(d).holds(d)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return d, false, nil
	}
	return d, found, err
}

// Of returns the devices of a volume.
func (s *Set) Of(volume string) (list []Device, _ error) {
	for _, readOnly := range []bool{false, true} {
		switch d, found, err := s.Find(Key{volume, readOnly}); {
		case err != nil:
			return nil, err
		case found:
			list = append(list, d)
		}
	}
	return list, nil
}

// all returns the devices that it can find, also with an error.
func (s *Set) all() (list []Device, failures error) {
	for _, readOnly := range []bool{false, true} {
		links, err := os.ReadDir(s.link(Key{ReadOnly: readOnly}))
		failures = errors.Join(failures, err)
		for _, l := range links {
			d, found, err := s.Find(Key{l.Name(), readOnly})
			if failures = errors.Join(failures, err); found {
				list = append(list, d)
			}
		}
	}
	return list, failures
}

// Attach returns the device of a key, and makes it if necessary. overNVMe counts only for a new
// device that is writable. After an error the caller must call Detach.
func (s *Set) Attach(ctx context.Context, k Key, overNVMe bool) (Device, error) {
	d, found, err := s.Find(k)
	if found || err != nil {
		return d, err
	}
	record := func(path string) error {
		d.Path = path
		if err := s.forget(k); err != nil {
			return err
		}
		return os.Symlink(path, s.link(k))
	}
	if overNVMe && !k.ReadOnly {
		err = s.nvme.attach(ctx, k, record)
	} else if err = s.nbd.attach(ctx, k, record); errors.Is(err, attach.ErrNoKernel) && s.loop.sheepfs != "" {
		err = s.loop.attach(ctx, k, record)
	}
	if err != nil {
		return d, fmt.Errorf("attach %s: %w", k.Volume, err)
	}
	s.log.Info("attached", "vdi", k.Volume, "device", d.Path, "read_only", k.ReadOnly)
	return d, nil
}

func (s *Set) forget(k Key) error {
	if err := os.Remove(s.link(k)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Grow returns when a device has at least the given size. sheepfs and NBD learn a new size only
// after a while.
func (s *Set) Grow(ctx context.Context, d Device, size uint64) error {
	return poll(ctx, fmt.Sprintf("%s has not grown to %d bytes", d.Path, size), func() (bool, error) {
		if now, err := d.Size(); err != nil || now >= size {
			return true, err
		}
		return false, s.wayOf(d).refresh(d)
	})
}

// Abandon makes the requests of a fenced device fail, instead of waiting for a connection that
// the cluster refuses. sheepfs does that by itself.
func (s *Set) Abandon(ctx context.Context, d Device) error {
	switch w := s.wayOf(d).(type) {
	case *nbdWay:
		return w.detach(ctx, d)
	case *nvmeWay:
		return w.abandon(ctx, d)
	}
	return nil
}

// Detach returns when the device of a key is gone, with all that the kernel has cached for it.
// The device must not be mounted.
func (s *Set) Detach(ctx context.Context, k Key) error {
	d, found, err := s.Find(k)
	if err == nil && !found && isNVMe(d) { // paths may be left without a device
		err = s.nvme.detach(ctx, d)
	}
	if err != nil {
		return err
	}
	if !found {
		return s.forget(k)
	}
	switch err := d.Sync(); {
	case errors.Is(err, unix.EBUSY):
		return fmt.Errorf("the file system on %s is still mounted, perhaps in a container: %w", d.Path, err)
	case err != nil: // as after a fence; keeping the device would not help
		s.log.Warn("writes that were not synced are lost", "vdi", k.Volume, "err", err)
	}
	if err := s.wayOf(d).detach(ctx, d); err != nil {
		return err
	}
	err = poll(ctx, "a process still has "+d.Path+" open", func() (bool, error) {
		_, found, err := s.Find(k)
		return !found, err
	})
	if err != nil {
		return err
	}
	s.log.Info("detached", "vdi", k.Volume, "device", d.Path)
	return s.forget(k)
}

// poll repeats a check until it is done or fails. state says what it means if ctx ends first.
func poll(ctx context.Context, state string, check func() (done bool, err error)) error {
	pauses := wait.Backoff{First: 2 * time.Millisecond, Max: 250 * time.Millisecond}
	for {
		if done, err := check(); done || err != nil {
			return err
		}
		if err := pauses.Sleep(ctx); err != nil {
			return fmt.Errorf("%s: %w", state, err)
		}
	}
}

// Size returns the size of the device in bytes.
func (d Device) Size() (uint64, error) {
	text, err := d.attribute("size")
	if err != nil {
		return 0, err
	}
	sectors, err := strconv.ParseUint(text, 10, 64)
	return sectors * 512, err
}

// Sync makes durable what was written to the device. It fails with EBUSY if that is mounted.
func (d Device) Sync() error {
	f, err := os.OpenFile(d.Path, os.O_RDONLY|unix.O_EXCL, 0)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// Probe reads the first sector from the cluster. It fails if the device is dead.
func (d Device) Probe() error {
	f, err := os.OpenFile(d.Path, os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	page, err := unix.Mmap(-1, 0, 512, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE) // is aligned
	if err != nil {
		return err
	}
	_, err = f.Read(page)
	return errors.Join(err, unix.Munmap(page))
}

// attribute reads a file of the device in sysfs. One that vanishes meanwhile does not exist.
func (d Device) attribute(name string) (string, error) {
	text, err := os.ReadFile(filepath.Join("/sys/block", filepath.Base(d.Path), name))
	if errors.Is(err, unix.ENODEV) {
		err = fs.ErrNotExist
	}
	return strings.TrimSuffix(string(text), "\n"), err
}
