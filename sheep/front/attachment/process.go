package attachment

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// Peers asks another node for what ProcessAt returns there.
type Peers interface {
	Process(ctx context.Context, n sheep.Node, from, to netip.AddrPort) (sheep.Process, error)
}

// askProcessTime is how long a new connection waits for the sheep on its client's machine.
const askProcessTime = time.Second

// ProcessOn returns the process at the other end of conn, which runs on machine. It asks the
// sheep of another machine. The result is zero if there is none, or if it does not answer.
func (h *Host) ProcessOn(ctx context.Context, machine netip.Addr, conn net.Conn) sheep.Process {
	view, here := h.cluster.View(), ProcessOf(conn)
	i := slices.IndexFunc(view.Nodes, func(n sheep.Node) bool { return n.Addr.Addr() == machine })
	tcp, ok := conn.(*net.TCPConn)
	if here.Boot != 0 || !ok || i < 0 || machine == h.cluster.Node().Addr.Addr() || view.Level < cluster.LevelAttachments {
		return here
	}
	ctx, cancel := context.WithTimeout(ctx, askProcessTime)
	defer cancel()
	from, to := ends(tcp)
	p, _ := h.peers.Process(ctx, view.Nodes[i], from, to)
	return p
}

// ProcessOf returns the process at the other end of conn, or the zero Process if it runs on
// another machine.
func ProcessOf(conn net.Conn) sheep.Process {
	switch conn := conn.(type) {
	case *net.UnixConn:
		return processWithID(peerID(conn))
	case *net.TCPConn:
		return ProcessAt(ends(conn))
	}
	return sheep.Process{}
}

// BootOf returns Process.Boot of the other end of conn, or 0 if that runs on another machine.
// Unlike ProcessOf, it does not search /proc.
func BootOf(conn net.Conn) uint64 {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return ProcessOf(conn).Boot
	}
	if inode, cgroup := findSocket(ends(tcp)); inode == 0 && cgroup == 0 {
		return 0
	}
	return kernel().Boot
}

// ends returns the addresses of the client and of the server of an accepted connection.
func ends(conn *net.TCPConn) (from, to netip.AddrPort) {
	return conn.RemoteAddr().(*net.TCPAddr).AddrPort(), conn.LocalAddr().(*net.TCPAddr).AddrPort()
}

// ProcessAt returns the process of this machine that has the TCP connection from one address to
// another, or the zero Process. A daemon that may not look into other processes learns only the
// control group. libvirt and Proxmox VE give each guest a group of its own.
func ProcessAt(from, to netip.AddrPort) sheep.Process {
	inode, cgroup := findSocket(from, to)
	if pid := holderOfSocket(inode); pid != 0 || cgroup == 0 {
		return processWithID(pid)
	}
	p := kernel()
	p.Start = cgroup
	return p
}

// isAlive reports whether p runs. known is false if this daemon cannot tell. local says
// that p has run on this machine, so that another boot id proves a restart.
func isAlive(p sheep.Process, local bool) (alive, known bool) {
	switch here := kernel(); {
	case p.Boot == 0 || here.Boot == 0:
		return false, false
	case p.Boot != here.Boot:
		return false, local
	case p.PID == 0 || p.Namespace != here.Namespace:
		return false, false
	}
	if errors.Is(unix.Kill(int(p.PID), 0), unix.ESRCH) {
		return false, true
	}
	st := readStat(p.PID)
	return !st.zombie && (st.start == p.Start || st.start == 0 || p.Start == 0), true
}

// kernel returns the fields that all processes of this daemon's name space share.
var kernel = sync.OnceValue(func() (p sheep.Process) {
	if id, err := os.ReadFile("/proc/sys/kernel/random/boot_id"); err == nil {
		digits := strings.ReplaceAll(string(id), "-", "")
		p.Boot, _ = strconv.ParseUint(digits[:min(len(digits), 16)], 16, 64)
	}
	var st unix.Stat_t
	if unix.Stat("/proc/self/ns/pid", &st) == nil {
		p.Namespace = st.Ino
	}
	return p
})

func processWithID(pid uint32) sheep.Process {
	if pid == 0 {
		return sheep.Process{} // it runs in a name space that this daemon cannot see
	}
	p := kernel()
	p.PID = pid
	p.Start = readStat(pid).start
	return p
}

// A stat is a part of proc_pid_stat(5). It is zero if /proc hides the process.
type stat struct {
	parent uint32
	start  uint64
	zombie bool
}

func readStat(pid uint32) stat {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	fields := bytes.Fields(b[bytes.LastIndexByte(b, ')')+1:]) // from the third one on
	if len(fields) < 20 {
		return stat{}
	}
	parent, _ := strconv.ParseUint(string(fields[1]), 10, 32)
	start, _ := strconv.ParseUint(string(fields[19]), 10, 64)
	return stat{uint32(parent), start - bootOffset(), string(fields[0]) == "Z" && string(fields[17]) == "1"} // with more threads, only the first has ended
}

// bootOffset returns the clock ticks that this daemon's time name space adds to each start time.
var bootOffset = sync.OnceValue(func() uint64 {
	const ticksPerSecond = 100 // USER_HZ
	offsets, _ := os.ReadFile("/proc/self/timens_offsets")
	_, boot, _ := strings.Cut(string(offsets), "boottime")
	var seconds int64
	_, _ = fmt.Sscan(boot, &seconds) // a kernel without such name spaces has no offset
	return uint64(seconds * ticksPerSecond)
})

// peerID returns the process that has connected, or 0.
func peerID(conn syscall.Conn) (pid uint32) {
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // fails only if the socket is closed
			if cred, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
				pid = uint32(cred.Pid)
			}
		})
	}
	return pid
}

// The layout of sock_diag(7).
const (
	diagReplySize    = 72 // struct inet_diag_msg
	diagInodeField   = 68
	diagStateField   = 1
	diagCgroupID     = 21 // INET_DIAG_CGROUP_ID
	tcpStateListener = 10
)

// findSocket returns the inode and the control group of the TCP socket from one address to
// another. Both are 0 unless that socket is in this daemon's network name space.
func findSocket(from, to netip.AddrPort) (inode uint32, cgroup uint64) {
	diag, err := netlink.Dial(unix.NETLINK_SOCK_DIAG, nil)
	if err != nil {
		return 0, 0
	}
	defer diag.Close()
	replies, err := diag.Execute(netlink.Message{
		Header: netlink.Header{Type: unix.SOCK_DIAG_BY_FAMILY, Flags: netlink.Request},
		Data:   diagRequest(from, to),
	})
	if err != nil || len(replies) != 1 || len(replies[0].Data) < diagReplySize {
		return 0, 0
	}
	reply := replies[0].Data
	if reply[diagStateField] == tcpStateListener { // the kernel falls back on one with the client's port
		return 0, 0
	}
	if attrs, err := netlink.NewAttributeDecoder(reply[diagReplySize:]); err == nil {
		for attrs.Next() {
			if attrs.Type() == diagCgroupID {
				cgroup = attrs.Uint64()
			}
		}
	}
	return binary.NativeEndian.Uint32(reply[diagInodeField:]), cgroup
}

// diagRequest returns the struct inet_diag_req_v2 for the TCP socket from one address to another.
func diagRequest(from, to netip.AddrPort) []byte {
	b := make([]byte, 56)
	if b[0], b[1] = unix.AF_INET6, unix.IPPROTO_TCP; from.Addr().Unmap().Is4() {
		b[0] = unix.AF_INET
	}
	binary.NativeEndian.PutUint32(b[4:], ^uint32(0)) // all states
	binary.BigEndian.PutUint16(b[8:], from.Port())
	binary.BigEndian.PutUint16(b[10:], to.Port())
	copy(b[12:], from.Addr().Unmap().AsSlice())
	copy(b[28:], to.Addr().Unmap().AsSlice())
	binary.NativeEndian.PutUint64(b[48:], ^uint64(0)) // any cookie
	return b
}

// holderOfSocket returns a process that has the socket open, or 0. The kernel keeps no such
// index, so this searches /proc. It begins with the youngest processes. A child that shares the
// socket with its parent may be about to start another program, so the parent counts.
func holderOfSocket(inode uint32) uint32 {
	if inode == 0 {
		return 0
	}
	var pids []uint32
	for _, name := range namesIn("/proc") {
		if pid, err := strconv.ParseUint(name, 10, 32); err == nil {
			pids = append(pids, uint32(pid))
		}
	}
	want := fmt.Sprintf("socket:[%d]", inode)
	holds := func(pid uint32) bool {
		dir := fmt.Sprintf("/proc/%d/fd/", pid)
		return slices.ContainsFunc(namesIn(dir), func(fd string) bool {
			target, _ := os.Readlink(dir + fd)
			return target == want
		})
	}
	for _, pid := range slices.Backward(pids) {
		if holds(pid) {
			if st := readStat(pid); st != (stat{}) && !holds(st.parent) {
				return pid
			}
		}
	}
	return 0
}

// namesIn returns the names in a directory, as far as it can be read.
func namesIn(dir string) []string {
	f, err := os.Open(dir)
	if err != nil {
		return nil
	}
	defer f.Close()
	names, _ := f.Readdirnames(0)
	return names
}
