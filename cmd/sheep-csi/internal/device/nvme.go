package device

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"sheepdog/sheep/base/nvme"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/client/nvmehost"
)

// An NVMeConfig says how this machine connects over NVMe/TCP.
type NVMeConfig struct {
	Host    nvmehost.Host
	Addrs   []netip.AddrPort // of sheep; each is a path of each device
	Secrets nvme.Secrets     // may be zero

	// Admit makes sure that the cluster admits Host.
	Admit func(context.Context) error
}

// unfinished is in the link of a device while the kernel has yet to name it. So a later process
// knows that there may be paths to end.
const unfinished = "/dev/nvme"

// nvmeWay makes devices of the kernel's NVMe/TCP host. The kernel has one device for a volume, so
// this way makes only the writable one.
type nvmeWay struct {
	NVMeConfig
	log *slog.Logger

	mending sync.RWMutex // mend holds it, and detach for reading; so a device that has ended gets no new path
}

func isNVMe(d Device) bool { return strings.HasPrefix(d.Path, unfinished) }

func (w *nvmeWay) attach(ctx context.Context, k Key, record func(path string) error) error {
	if len(w.Addrs) == 0 {
		return errors.New("its class asks for NVMe, but this node has no --nvme: set driver.nvme.enabled in the chart")
	}
	if err := errors.Join(w.Admit(ctx), record(unfinished)); err != nil {
		return err
	}
	d, missed, err := w.connect(ctx, k.Volume)
	if err != nil {
		return err
	}
	if len(missed) > 0 {
		w.log.Warn("a device lacks paths until their sheep are back", "vdi", k.Volume, "err", errors.Join(missed...))
	}
	return record(d.Path)
}

func (w *nvmeWay) connect(ctx context.Context, volume string) (_ nvmehost.Device, missed []error, _ error) {
	return w.Host.Connect(ctx, nvmehost.Request{Name: volume, Addrs: w.Addrs, Secrets: w.Secrets})
}

func (w *nvmeWay) holds(d Device) (bool, error) { return w.Host.NameOf(d.Path) == d.Volume, nil }

// refresh has nothing to do: the sheep tells the kernel.
func (*nvmeWay) refresh(Device) error { return nil }

// detach ends the paths of the volume, also if the kernel has no device for them.
func (w *nvmeWay) detach(ctx context.Context, d Device) error {
	w.mending.RLock()
	defer w.mending.RUnlock()
	_, err := w.Host.Disconnect(ctx, d.Volume, true)
	return err
}

// abandon ends a fenced device only if it has no live path. On such a path a sheep refuses the
// writes, and the number of the device goes to no other volume while a pod has its node.
func (w *nvmeWay) abandon(ctx context.Context, d Device) error {
	now, err := w.Host.Find(d.Volume)
	if err != nil || now.Live() {
		return err
	}
	return w.detach(ctx, d)
}

// run adds the paths that the devices lack, such as those to a sheep that was down at their start.
// The kernel restores all other paths by itself.
func (w *nvmeWay) run(ctx context.Context, find func(Key) (Device, bool, error)) {
	for len(w.Addrs) > 0 && wait.Sleep(ctx, surveyInterval) == nil {
		all, _ := w.Host.List() // the next round tries again
		for _, now := range all {
			if d, found, _ := find(Key{Volume: now.Name}); found && isNVMe(d) && w.lacksPath(now) {
				w.mend(ctx, d)
			}
		}
	}
}

func (w *nvmeWay) lacksPath(d nvmehost.Device) bool {
	return slices.ContainsFunc(w.Addrs, func(at netip.AddrPort) bool {
		return !slices.ContainsFunc(d.Paths, func(p nvmehost.Path) bool { return p.Addr == at.String() })
	})
}

func (w *nvmeWay) mend(ctx context.Context, d Device) {
	w.mending.Lock()
	defer w.mending.Unlock()
	if ours, _ := w.holds(d); !ours {
		return
	}
	if _, missed, err := w.connect(ctx, d.Volume); err == nil && len(missed) == 0 {
		w.log.Info("a device has all its paths", "vdi", d.Volume, "device", d.Path)
	}
}
