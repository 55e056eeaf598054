package sentinel

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"sheepdog/sheep/cluster/driver/gossip"
)

// roleVariable makes the test's program a sheep whose will goes to that address.
const roleVariable = "SENTINEL_TEST_VOTER"

func TestMain(m *testing.M) {
	Main()
	if voter := os.Getenv(roleVariable); voter != "" {
		if err := actAsSheep(netip.MustParseAddrPort(voter)); err != nil {
			fmt.Println(err)
		}
		return
	}
	m.Run()
}

// actAsSheep leaves two wills and closes the pipe, which is no proof of its exit. It exits when
// its standard input ends.
func actAsSheep(voter netip.AddrPort) error {
	s, err := Start()
	if err != nil {
		return err
	}
	for _, text := range []string{"first", "last"} {
		if err := s.Bequeath(gossip.Will{Notice: []byte(text), To: []netip.AddrPort{voter}}); err != nil {
			return err
		}
	}
	s.wills.Close()
	fmt.Println("ready")
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

func TestTheLastWillIsSentOnlyAfterTheExit(t *testing.T) {
	fd, err := unix.PidfdOpen(os.Getpid(), 0)
	if err != nil { // an old kernel, or a sandbox
		if _, err := Start(); err == nil {
			t.Error("a sentinel has started without a pidfd")
		}
		return
	}
	unix.Close(fd)
	voter, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer voter.Close()
	sheep := exec.CommandContext(t.Context(), "/proc/self/exe")
	sheep.Env = append(os.Environ(), roleVariable+"="+voter.LocalAddr().String())
	_, inErr := sheep.StdinPipe()
	out, outErr := sheep.StdoutPipe()
	if err := cmp.Or(inErr, outErr, sheep.Start()); err != nil {
		t.Fatal(err)
	}
	defer sheep.Wait()
	defer sheep.Process.Kill()
	if line, err := bufio.NewReader(out).ReadString('\n'); line != "ready\n" {
		t.Fatalf("the sheep says %q: %v", line, err)
	}
	receive := func(within time.Duration) string {
		voter.SetReadDeadline(time.Now().Add(within))
		buf := make([]byte, 100)
		n, _ := voter.Read(buf)
		return string(buf[:n])
	}
	sheep.Process.Signal(syscall.SIGSTOP)
	if got := receive(300 * time.Millisecond); got != "" { // a slow machine makes this miss a fault, not find one
		t.Fatalf("got %q while the sheep is only stopped", got)
	}
	sheep.Process.Kill()
	if got := receive(time.Minute); got != "last" {
		t.Errorf("got %q, want the last will", got)
	}
}
