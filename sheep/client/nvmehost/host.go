// Package nvmehost makes volumes block devices of this machine, through the NVMe/TCP host of Linux.
//
// It writes to /dev/nvme-fabrics and reads sysfs, so it needs root and no other program. The kernel
// keeps all state, and changes paths by itself. Nothing of this package has to keep running.
//
// A path retries for ever, and requests wait for ever for a path. All calls are safe to repeat.
package nvmehost

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"sheepdog/sheep/base/nvme"
)

// The conditions that callers tell apart.
var (
	errNoKernel = errors.New("the kernel has no NVMe/TCP host")
	ErrRefused  = errors.New("the sheep refuses")
	ErrBusy     = errors.New("the device is in use")
)

// A Host is the machine that connects. The zero value is this machine.
type Host struct {
	Prefix string // of the NQNs of volumes; empty means nvme.DefaultPrefix

	// NQN names this machine, in place of the files in /etc. It may be empty.
	NQN string

	// Load loads the module nvme-tcp. It may be nil.
	Load func(context.Context) error

	// Tests set these.
	Root   string                                     // stands before /sys, /dev, /proc and /etc
	Create func(options string) error                 // makes a controller
	Probe  func(_ context.Context, addr string) error // tries whether a sheep listens
}

// A Device is a volume that this machine has connected, perhaps through another program.
type Device struct {
	Name     string `json:"name"`   // of the volume, or NAME@TAG
	Path     string `json:"device"` // of its node; empty until the kernel has found the namespace
	Size     uint64 `json:"size"`   // bytes
	ReadOnly bool   `json:"read_only"`
	Paths    []Path `json:"paths"`
}

// Live reports whether a path of d works.
func (d Device) Live() bool {
	return slices.ContainsFunc(d.Paths, func(p Path) bool { return p.State == "live" })
}

// A Path is one controller of a Device.
type Path struct {
	Controller string `json:"controller"` // such as nvme0
	Addr       string `json:"address"`    // host:port
	State      string `json:"state"`      // as the kernel says: live, connecting, …
	Optimized  bool   `json:"optimized"`  // it carries the writes
}

func (h Host) file(parts ...string) string {
	return filepath.Join(append([]string{cmp.Or(h.Root, "/")}, parts...)...)
}

// read returns the line in a file, or nothing. Files of sysfs vanish at any time.
func (h Host) read(parts ...string) string {
	b, _ := os.ReadFile(h.file(parts...))
	return strings.TrimSpace(string(b))
}

func (h Host) nqn(name string) string { return cmp.Or(h.Prefix, nvme.DefaultPrefix) + ":" + name }

const uuidPrefix = "nqn.2014-08.org.nvmexpress:uuid:"

// Identity returns the NQN and the id of this machine. Without h.NQN they are those of nvme-cli if it
// has made some, and otherwise follow from /etc/machine-id.
func (h Host) Identity() (nqn, id string, _ error) {
	derive := func(from string) string {
		sum := sha256.Sum256([]byte("NVMe host " + from))
		sum[6], sum[8] = sum[6]&0x0f|0x80, sum[8]&0x3f|0x80 // version 8 of RFC 9562
		return nvme.FormatUUID([16]byte(sum[:]))
	}
	if nvme.ValidNQN(h.NQN) {
		return h.NQN, derive(h.NQN), nil // Linux refuses one id for two NQNs
	}
	nqn = cmp.Or(h.NQN, h.read("etc/nvme/hostnqn"))
	if machine := h.read("etc/machine-id"); nqn == "" && machine != "" {
		nqn = uuidPrefix + derive(machine)
	}
	if !nvme.ValidNQN(nqn) {
		return "", "", errors.New("this machine has no valid NQN: write one to /etc/nvme/hostnqn")
	}
	id, ok := strings.CutPrefix(nqn, uuidPrefix)
	if !ok {
		id = derive(nqn)
	}
	return nqn, cmp.Or(h.read("etc/nvme/hostid"), id), nil
}

const controllers = "sys/class/nvme"

// namespaceName matches a namespace in the folder of its controller. With multipath the name has the
// controller's number too, and that of the device lacks it.
var namespaceName = regexp.MustCompile(`^(nvme\d+)(?:c\d+)?(n\d+)$`)

// List returns the devices in the order of their names.
func (h Host) List() ([]Device, error) {
	entries, err := os.ReadDir(h.file(controllers))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("list the NVMe controllers: %w", err)
	}
	list := []Device{}
	for _, e := range entries {
		name, ours := strings.CutPrefix(h.read(controllers, e.Name(), "subsysnqn"), h.nqn(""))
		if !ours {
			continue
		}
		i := slices.IndexFunc(list, func(d Device) bool { return d.Name == name })
		if i < 0 {
			i, list = len(list), append(list, Device{Name: name})
		}
		h.addPath(&list[i], e.Name())
	}
	slices.SortFunc(list, func(a, b Device) int { return strings.Compare(a.Name, b.Name) })
	return list, nil
}

func (h Host) addPath(d *Device, controller string) {
	address := make(map[string]string)
	for field := range strings.SplitSeq(h.read(controllers, controller, "address"), ",") {
		key, value, _ := strings.Cut(field, "=")
		address[key] = value
	}
	p := Path{Controller: controller, Addr: net.JoinHostPort(address["traddr"], address["trsvcid"]), State: h.read(controllers, controller, "state")}
	entries, _ := os.ReadDir(h.file(controllers, controller))
	for _, e := range entries {
		m := namespaceName.FindStringSubmatch(e.Name())
		if m == nil {
			continue
		}
		disk := m[1] + m[2]
		p.Optimized = h.read(controllers, controller, e.Name(), "ana_state") == "optimized"
		sectors, _ := strconv.ParseUint(h.read("sys/block", disk, "size"), 10, 54)
		if _, err := os.Stat(h.file("dev", disk)); err == nil && sectors > 0 && (d.Path == "" || p.State == "live") {
			d.Path, d.Size, d.ReadOnly = h.file("dev", disk), sectors*512, h.read("sys/block", disk, "ro") == "1"
		}
	}
	d.Paths = append(d.Paths, p)
}

// NameOf returns the name of the volume that has the device at a path, or nothing. Unlike Find, it
// reads one file however many devices there are.
func (h Host) NameOf(path string) string {
	name, ours := strings.CutPrefix(h.read("sys/block", filepath.Base(path), "device/subsysnqn"), h.nqn(""))
	if !ours {
		return ""
	}
	return name
}

// Find returns the device with a name or a path. It has no Paths if there is none.
func (h Host) Find(nameOrPath string) (Device, error) {
	list, err := h.List()
	for _, d := range list {
		if nameOrPath != "" && (d.Name == nameOrPath || d.Path == nameOrPath) {
			return d, nil
		}
	}
	return Device{}, err
}
