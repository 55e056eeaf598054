package nvmehost_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"sheepdog/sheep/base/nvme"
	"sheepdog/sheep/client/nvmehost"
)

// A kernel keeps the files that Linux has for the paths of one volume.
type kernel struct {
	nvmehost.Host
	t       *testing.T
	down    string // an address at which nobody listens
	created []string
}

func newKernel(t *testing.T) *kernel {
	k := &kernel{t: t}
	k.Host = nvmehost.Host{Root: t.TempDir(), Create: k.create, Probe: func(_ context.Context, addr string) error {
		if addr == k.down {
			return syscall.ECONNREFUSED
		}
		return nil
	}}
	k.put("dev/nvme-fabrics", "")
	k.put("etc/machine-id", "0123")
	k.put("sys/class/nvme/nvme0/subsysnqn", "nqn.2014.08.org.nvmexpress:a drive")
	return k
}

func (k *kernel) put(name, content string) {
	path := filepath.Join(k.Root, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content+"\n"), 0o644)); err != nil {
		k.t.Fatal(err)
	}
}

func (k *kernel) create(options string) error {
	if !strings.Contains(options, ",nqn="+nvme.DefaultPrefix+":vol,") {
		return syscall.EIO
	}
	k.created = append(k.created, options)
	dir := fmt.Sprintf("sys/class/nvme/nvme%d/", len(k.created))
	for name, content := range map[string]string{
		dir + "subsysnqn": nvme.DefaultPrefix + ":vol", dir + "state": "live", dir + "delete_controller": "",
		dir + "address": options[strings.Index(options, "traddr="):] + ",src_addr=10.0.0.9",
		dir + fmt.Sprintf("nvme1c%dn1/ana_state", len(k.created)): "non-optimized",
		"sys/block/nvme1n1/size":                                  "2048", "dev/nvme1n1": "",
	} {
		k.put(name, content)
	}
	return nil
}

var request = nvmehost.Request{Name: "vol", Addrs: []netip.AddrPort{netip.MustParseAddrPort("10.0.0.1:4420"), netip.MustParseAddrPort("[fd00::2]:4420")}}

func TestARepeatedConnectAddsThePathsThatAreMissing(t *testing.T) {
	k := newKernel(t)
	for _, step := range []struct {
		down          string
		paths, missed int
	}{{"10.0.0.1:4420", 1, 1}, {"10.0.0.1:4420", 1, 1}, {"", 2, 0}, {"", 2, 0}} {
		k.down = step.down
		d, missed, err := k.Connect(t.Context(), request)
		if err != nil || len(d.Paths) != step.paths || len(missed) != step.missed || filepath.Base(d.Path) != "nvme1n1" || d.Size != 1<<20 {
			t.Fatalf("%+v: got %+v, %v, %v", step, d, missed, err)
		}
	}
}

func TestConnectReturnsNoDeviceThatCannotWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newKernel(t)
		if _, _, err := k.Connect(t.Context(), request); err != nil {
			t.Fatal(err)
		}
		k.put("sys/class/nvme/nvme1/state", "connecting") // as after the deletion of the volume
		k.put("sys/class/nvme/nvme2/state", "connecting")
		if _, _, err := k.Connect(t.Context(), request); err == nil || !strings.Contains(err.Error(), "no live path") {
			t.Errorf("got %v, want that no path is live", err)
		}
	})
}

func TestConnectEndsPathsThatGetNoDevice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newKernel(t)
		k.Create = func(options string) error { return errors.Join(k.create(options), os.Remove(k.Root+"/dev/nvme1n1")) }
		_, _, err := k.Connect(t.Context(), request)
		if ended, _ := os.ReadFile(k.Root + "/sys/class/nvme/nvme2/delete_controller"); err == nil || string(ended) != "1" {
			t.Errorf("got %v and %q, want an error and no path", err, ended)
		}
	})
}

func TestAProgramMayHaveAnNQNOfItsOwn(t *testing.T) {
	k := newKernel(t)
	k.put("etc/nvme/hostnqn", "nqn.machine")
	k.put("etc/nvme/hostid", "its-id")
	k.NQN = "nqn.program"
	if nqn, id, err := k.Identity(); nqn != k.NQN || id == "its-id" || err != nil {
		t.Errorf("got %s, %s, %v", nqn, id, err)
	}
}

func TestNameOfKnowsOnlyVolumes(t *testing.T) {
	k := newKernel(t)
	k.put("sys/block/nvme0n1/device/subsysnqn", "nqn.2014.08.org.nvmexpress:a drive")
	k.put("sys/block/nvme1n1/device/subsysnqn", nvme.DefaultPrefix+":vol")
	for path, want := range map[string]string{"/dev/nvme0n1": "", "/dev/nvme1n1": "vol", "/dev/nvme2n1": ""} {
		if got := k.NameOf(path); got != want {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
}

func TestConnectRefuses(t *testing.T) {
	for want, change := range map[string]func(*kernel, *nvmehost.Request){
		"may be missing":    func(_ *kernel, r *nvmehost.Request) { r.Name = "missing" },
		"makes no NQN":      func(_ *kernel, r *nvmehost.Request) { r.Name = "vol,hostnqn=nqn.other" },
		"a secret is not":   func(_ *kernel, r *nvmehost.Request) { r.Secrets.Host = "x,hostnqn=nqn.other" },
		"/etc/nvme/hostnqn": func(k *kernel, _ *nvmehost.Request) { k.put("etc/machine-id", "") },
		"multipath=Y":       func(k *kernel, _ *nvmehost.Request) { k.put("sys/module/nvme_core/parameters/multipath", "N") },
		"modprobe":          func(k *kernel, _ *nvmehost.Request) { os.Remove(k.Root + "/dev/nvme-fabrics") },
	} {
		k, r := newKernel(t), request
		change(k, &r)
		if _, _, err := k.Connect(t.Context(), r); err == nil || !strings.Contains(err.Error(), want) || len(k.created) > 0 {
			t.Errorf("got %v and %q, want %q", err, k.created, want)
		}
	}
}

func TestDisconnectSparesADeviceThatIsOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newKernel(t)
		d, _, err := k.Connect(t.Context(), request)
		k.put("proc/42/fd/0", "")
		if err := errors.Join(err, os.Symlink(d.Path+"p1", k.Root+"/proc/42/fd/3")); err != nil {
			t.Fatal(err)
		}
		ended := func() bool {
			b, _ := os.ReadFile(k.Root + "/sys/class/nvme/nvme2/delete_controller")
			return string(b) == "1"
		}
		if _, err := k.Disconnect(t.Context(), "vol", false); !errors.Is(err, nvmehost.ErrBusy) || ended() {
			t.Errorf("got %v, want that process 42 has the device", err)
		}
		os.RemoveAll(k.Root + "/proc/42")
		if existed, err := k.Disconnect(t.Context(), d.Path, false); !existed || err != nil || !ended() {
			t.Errorf("got %v, %v", existed, err)
		}
		if existed, err := k.Disconnect(t.Context(), "other", false); existed || err != nil {
			t.Errorf("a volume that is not connected: got %v, %v", existed, err)
		}
	})
}
