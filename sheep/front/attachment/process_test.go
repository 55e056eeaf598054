package attachment

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestTheProcessOfAClientIsFound(t *testing.T) {
	for _, at := range [][2]string{{"unix", filepath.Join(t.TempDir(), "s")}, {"tcp", "127.0.0.1:0"}, {"tcp", ":0"}} {
		l, err := net.Listen(at[0], at[1])
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		near, err := net.Dial(at[0], l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer near.Close()
		far, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer far.Close()
		if got := ProcessOf(far); got != processWithID(uint32(os.Getpid())) || got.Boot == 0 || got.Start == 0 {
			t.Errorf("%v: got %+v, want this process", at, got)
		}
	}
}

func TestAProcessIsGoneOnlyWithAProof(t *testing.T) {
	child := exec.Command("sleep", "60")
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	p := processWithID(uint32(child.Process.Pid))
	rebooted, reused, hidden := p, p, p
	rebooted.Boot++
	reused.Start++
	hidden.Namespace++
	want := func(what string, got [2]bool, alive, known bool) {
		if got != [2]bool{alive, known} {
			t.Errorf("%s: got alive, known = %v", what, got)
		}
	}
	pair := func(alive, known bool) [2]bool { return [2]bool{alive, known} }
	want("running", pair(isAlive(p, true)), true, true)
	want("of an earlier boot", pair(isAlive(rebooted, true)), false, true)
	want("of another machine", pair(isAlive(rebooted, false)), false, false)
	want("a number used again", pair(isAlive(reused, true)), false, true)
	want("in another name space", pair(isAlive(hidden, true)), false, false)
	_ = child.Process.Kill() // Wait reports the signal
	_ = child.Wait()
	want("killed", pair(isAlive(p, true)), false, true)
}
