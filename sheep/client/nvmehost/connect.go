package nvmehost

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"sheepdog/sheep/base/nvme"
	"sheepdog/sheep/base/wait"
)

const (
	probeTimeout  = 3 * time.Second  // the kernel would wait for minutes, and hold up all other connections
	deviceTimeout = time.Minute      // from the first controller to the device
	reconnectTime = 10 * time.Second // for a device that has no live path; its paths try each second
	scanTime      = time.Second      // from a reconnection to the removal of a device whose volume is gone
	pollInterval  = 50 * time.Millisecond
)

// A Request asks for a device.
type Request struct {
	Name    string           // of a volume, or NAME@TAG
	Addrs   []netip.AddrPort // of the sheep; each is a path
	Secrets nvme.Secrets     // may be zero
}

// Connect adds the paths that a volume lacks, and returns its device. It fails only if the volume then
// has no live path. missed has the error of each path that it could not add.
func (h Host) Connect(ctx context.Context, r Request) (d Device, missed []error, _ error) {
	options, err := h.options(r)
	if err == nil {
		err = h.prepare(ctx, len(r.Addrs))
	}
	if err == nil {
		d, err = h.Find(r.Name)
	}
	if err != nil {
		return Device{}, nil, err
	}
	lacking := slices.DeleteFunc(slices.Clone(r.Addrs), func(at netip.AddrPort) bool {
		return slices.ContainsFunc(d.Paths, func(p Path) bool { return p.Addr == at.String() })
	})
	for i, err := range h.probe(ctx, lacking) {
		if err == nil {
			err = h.create(fmt.Sprintf("%s,traddr=%v,trsvcid=%d", options, lacking[i].Addr(), lacking[i].Port()))
		}
		if err != nil {
			missed = append(missed, fmt.Errorf("connect %s at %v: %w", r.Name, lacking[i], err))
		}
	}
	if len(d.Paths) == 0 && len(missed) == len(lacking) {
		return Device{}, nil, errors.Join(missed...)
	}
	d, err = h.await(ctx, r.Name, d)
	return d, missed, err
}

// options returns what all paths of r tell the kernel. No value can have a comma.
func (h Host) options(r Request) (string, error) {
	nqn, id, err := h.Identity()
	switch {
	case err != nil:
		return "", err
	case r.Name == "" || !nvme.ValidNQN(h.nqn(r.Name)):
		return "", fmt.Errorf("the name %q makes no NQN: rename the volume", r.Name)
	case len(r.Addrs) == 0:
		return "", fmt.Errorf("connect %s: no address of a sheep", r.Name)
	}
	options := fmt.Sprintf("transport=tcp,nqn=%s,hostnqn=%s,hostid=%s,reconnect_delay=1,ctrl_loss_tmo=-1", h.nqn(r.Name), nqn, id)
	if r.Secrets.Host != "" {
		options += ",dhchap_secret=" + string(r.Secrets.Host)
	}
	if r.Secrets.Target != "" {
		options += ",dhchap_ctrl_secret=" + string(r.Secrets.Target)
	}
	return options, r.Secrets.Check()
}

// prepare makes sure that the kernel can have a device with so many paths.
func (h Host) prepare(ctx context.Context, paths int) error {
	if _, err := os.Stat(h.file("sys/module/nvme_tcp")); err != nil && h.Load != nil {
		_ = h.Load(ctx) // the host may be built in
	}
	if _, err := os.Stat(h.file("dev/nvme-fabrics")); err != nil {
		return fmt.Errorf("%w: run 'modprobe nvme-tcp' as root", errNoKernel)
	}
	if paths > 1 && h.read("sys/module/nvme_core/parameters/multipath") == "N" {
		return errors.New("each path would be a device of its own: boot with nvme_core.multipath=Y, or name one sheep")
	}
	return nil
}

// probe returns for each address whether it can be reached.
func (h Host) probe(ctx context.Context, addrs []netip.AddrPort) []error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	probe := h.Probe
	if probe == nil {
		probe = dial
	}
	errs := make([]error, len(addrs))
	var probing sync.WaitGroup
	for i, at := range addrs {
		probing.Go(func() { errs[i] = probe(ctx, at.String()) })
	}
	probing.Wait()
	return errs
}

func dial(ctx context.Context, addr string) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	return conn.Close()
}

// create makes a controller. The kernel's error says little, so create adds where to look.
func (h Host) create(options string) error {
	create := h.Create
	if create == nil {
		create = func(options string) error { return write(h.file("dev/nvme-fabrics"), options) }
	}
	switch err := create(options); {
	case err == nil, errors.Is(err, syscall.EALREADY):
		return nil
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("%w: run it as root", err)
	case errors.Is(err, syscall.EINVAL) && strings.Contains(options, ",dhchap_secret="):
		return fmt.Errorf("%w: dmesg says why; some kernels take no secrets", err)
	case errors.Is(err, syscall.EINVAL):
		return fmt.Errorf("%w: dmesg says why; the port must be that of sheep --nvme", err)
	default:
		return fmt.Errorf("%w (%w): the volume may be missing, or this host not admitted to it; the sheep's log says why", ErrRefused, err)
	}
}

// write writes to a file of the kernel.
func write(path, text string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

// await waits for the device of a volume, which was as before at the start of Connect. If the kernel
// makes none for new paths, await ends them.
func (h Host) await(ctx context.Context, name string, before Device) (Device, error) {
	if len(before.Paths) > 0 && !before.Live() { // the name may stand for another volume by now, or for none
		if _, err := h.poll(ctx, name, reconnectTime, Device.Live); err != nil {
			return Device{}, fmt.Errorf("%s is connected, but has no live path (%w): start a sheep; if the volume is gone, run 'dog nvme disconnect -f'", name, err)
		}
		if err := wait.Sleep(ctx, scanTime); err != nil {
			return Device{}, err
		}
	}
	d, err := h.poll(ctx, name, deviceTimeout, func(d Device) bool { return d.Path != "" })
	if err == nil {
		return d, nil
	}
	err = fmt.Errorf("the kernel makes no device for %s (%w): see dmesg, and disconnect any former name of the volume", name, err)
	if len(before.Paths) == 0 {
		_, undoing := h.Disconnect(ctx, name, true)
		err = errors.Join(err, undoing)
	}
	return Device{}, err
}

func (h Host) poll(ctx context.Context, name string, limit time.Duration, done func(Device) bool) (Device, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("after %v", limit))
	defer cancel()
	for {
		if d, err := h.Find(name); err != nil || done(d) {
			return d, err
		}
		if err := wait.Sleep(ctx, pollInterval); err != nil {
			return Device{}, err
		}
	}
}
