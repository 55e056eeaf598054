package wire_test

import (
	"fmt"
	"net"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep/rpc/wire"
)

// occupy seats connections that are not expendable until the door refuses one.
func occupy(d *wire.Door, source wire.Source) (seats []*wire.Seat) {
	for {
		s := d.Enter(source, func() bool { return false })
		if s == nil {
			return seats
		}
		seats = append(seats, s)
	}
}

func TestTheSharesOfConnections(t *testing.T) {
	d := wire.Door{PerSource: 8}
	first := occupy(&d, wire.Source{Name: "a"})
	got := []int{len(first)}
	for _, s := range []wire.Source{{Name: "b"}, {Name: "c"}, {Name: "d"}, {Name: "e"}, {Name: "f"}, {Name: "root", Privileged: true}} {
		got = append(got, len(occupy(&d, s)))
	}
	for _, s := range first {
		s.Leave()
		s.Leave()
	}
	got = append(got, len(occupy(&d, wire.Source{Name: "f"})))
	if want := []int{8, 4, 2, 1, 1, 0, 8, 4}; !slices.Equal(got, want) {
		t.Errorf("the sources got %v connections, want %v", got, want)
	}
}

func TestADoorEvictsTheQuietestConnectionOfTheLargestSource(t *testing.T) {
	d := wire.Door{PerSource: 3}
	var evicted []string
	enter := func(name string) *wire.Seat {
		return d.Enter(wire.Source{Name: name[:1], Privileged: name[0] == 'r'}, func() bool {
			evicted = append(evicted, name)
			return true
		})
	}
	for _, name := range []string{"r1", "r2", "r3", "a1", "a2", "a3", "b1", "b2", "b3", "b4", "a4"} {
		if s := enter(name); name == "a1" {
			s.Use()
		}
	}
	if want := []string{"a2", "b1", "b2"}; !slices.Equal(evicted, want) {
		t.Errorf("evicted %v, want %v", evicted, want)
	}
}

func TestADoorRemembersABoundedListOfRefusalsForAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := wire.Door{PerSource: 1}
		occupy(&d, wire.Source{Name: "a"})
		occupy(&d, wire.Source{Name: "a"})
		for i := range 1000 {
			occupy(&d, wire.Source{Name: fmt.Sprint("b", i)})
		}
		if got := d.Refusals(); len(got) != 64 || got[0].Source != "a" || got[0].Count != 2 {
			t.Errorf("got %v, want 64 sources, and two refusals of the first", got)
		}
		time.Sleep(time.Minute)
		if got := d.Refusals(); len(got) > 0 {
			t.Errorf("got %v after a minute", got)
		}
	})
}

func TestTheSourcesOfLocalClients(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, test := range []struct {
		network, addr string
		want          wire.Source
	}{
		{"tcp", "127.0.0.1:0", wire.Source{Name: "localhost"}},
		{"unix", "socket", wire.Source{Name: fmt.Sprint("uid ", os.Geteuid()), Privileged: os.Geteuid() == 0}},
	} {
		l, err := net.Listen(test.network, test.addr)
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		client, err := net.Dial(test.network, l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		conn, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if got := wire.SourceOf(conn); got != test.want {
			t.Errorf("%s: got %+v, want %+v", test.network, got, test.want)
		}
	}
}
