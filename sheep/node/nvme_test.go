package node_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/nvme"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/sheeptest/memnet"
	"sheepdog/tests/lib/nvmeclient"
)

// An nvmeCluster is a cluster of three nodes that serve the volume "vol" over NVMe.
type nvmeCluster struct {
	*nodetest.Cluster
	t       *testing.T
	network memnet.Network
	client  *admin.Client // of the last node
	volumes admin.Volumes // of client
	subnet  byte          // new paths come from 10.SUBNET.0.0/24; the nodes trust 1
	known   uint32        // the id of the namespace that new paths assume; 0 asks the node
	dialled byte          // each path comes from an address of its own
}

func portOf(zone sheep.ZoneID) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(zone) + 1}), nvme.DefaultPort)
}

func onFabric(t *testing.T, test func(*testing.T, *nvmeCluster)) {
	synctest.Test(t, func(t *testing.T) {
		f := &nvmeCluster{t: t, subnet: 1}
		f.Cluster = nodetest.New(t, 3, func(cfg *node.Config) {
			at := portOf(cfg.Zone)
			cfg.NVMe = node.NVMeConfig{
				Addrs: []string{at.String()}, Clients: auth.Hosts{netip.MustParsePrefix("10.1.0.0/24")},
				Listen: func(_ context.Context, addr string) (net.Listener, error) { return f.network.Host(at).ListenAt(addr) },
			}
		})
		f.Format(3)
		a := admin.New("127.0.0.1:7002", admin.Config{Connect: func(ctx context.Context, addr string, _ auth.Credentials) (remote.Conn, error) {
			return f.Dial(ctx, addr)
		}})
		defer a.Close()
		f.client, f.volumes = a, a.Volumes()
		_, err := f.volumes.Create(t.Context(), admin.CreateRequest{Name: "vol", Size: 4 << 20})
		check(t, err)
		test(t, f)
	})
}

// An nvmePath is a controller, and the end of the network from which its host uses it.
type nvmePath struct {
	*nvmeclient.Controller
	from *memnet.Host
}

func (f *nvmeCluster) tryConnect(zone sheep.ZoneID, host, subsystem string) (nvmePath, error) {
	f.dialled++
	from := f.network.Host(netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, f.subnet, 0, f.dialled}), 1))
	c, err := nvmeclient.Connect(nvmeclient.Options{Host: host, Subsystem: subsystem, Namespace: f.known, Dial: func() (net.Conn, error) {
		return from.Dial(f.t.Context(), portOf(zone))
	}})
	return nvmePath{c, from}, err
}

func (f *nvmeCluster) connect(zone sheep.ZoneID, host, name string) nvmePath {
	f.t.Helper()
	p, err := f.tryConnect(zone, "nqn.host-"+host, nvme.DefaultPrefix+":"+name)
	check(f.t, err)
	f.t.Cleanup(p.Close)
	return p
}

func (p nvmePath) put(value byte) error { return p.Write(bytes.Repeat([]byte{value}, 512), 0) }

func (p nvmePath) want(t *testing.T, value byte) {
	t.Helper()
	got := make([]byte, 512)
	if err := p.Read(got, 0); err != nil || got[0] != value {
		t.Fatalf("got %d, %v; want %d", got[0], err, value)
	}
}

// TestALateWriteOfAPathThatWasGivenUpChangesNothing: the host repeats the write on a path that is
// as old as the first, and writes newer data there. The first write arrives afterwards.
func TestALateWriteOfAPathThatWasGivenUpChangesNothing(t *testing.T) {
	for _, secondAt := range []sheep.ZoneID{0, 1} {
		for _, hasWritten := range []string{"neither", "first", "second"} {
			t.Run(fmt.Sprint("second path at ", secondAt, ", ", hasWritten, " has written"), func(t *testing.T) {
				onFabric(t, func(t *testing.T, f *nvmeCluster) {
					second, first := f.connect(secondAt, "a", "vol"), f.connect(0, "a", "vol")
					if p, ok := map[string]nvmePath{"first": first, "second": second}[hasWritten]; ok {
						check(t, p.put(1))
					}
					time.Sleep(time.Second)
					first.Hold() // the host gives the path up, and sends nothing more there
					first.from.Strand(3 * time.Second)
					go first.put(2)
					check(t, second.put(2))
					check(t, second.put(3))
					time.Sleep(10 * time.Second)
					second.want(t, 3)
					check(t, second.put(4))
					check(t, second.Flush())
				})
			})
		}
	}
}

func TestAHostGoesOnWhenTheNodeOfItsPathEnds(t *testing.T) {
	for about, end := range map[string]func(*nodetest.Machine){"crash": (*nodetest.Machine).Crash, "stop": (*nodetest.Machine).Stop} {
		t.Run(about, func(t *testing.T) {
			onFabric(t, func(t *testing.T, f *nvmeCluster) {
				first, second := f.connect(0, "a", "vol"), f.connect(1, "a", "vol")
				check(t, first.put(1))
				check(t, first.put(2)) // deferred
				end(f.Machines[0])
				if err := first.put(3); !errors.Is(err, nvmeclient.ErrClosed) {
					t.Errorf("the first path answers %v", err)
				}
				second.want(t, 2)
				check(t, second.put(3))
				check(t, second.Flush())
			})
		})
	}
}

func TestAVolumeHasOneHostUntilThatDisconnects(t *testing.T) {
	onFabric(t, func(t *testing.T, f *nvmeCluster) {
		a, standby, b := f.connect(0, "a", "vol"), f.connect(1, "a", "vol"), f.connect(1, "b", "vol")
		check(t, a.put(1))
		check(t, standby.Shutdown())
		if err := b.put(2); err != 0x286|nvmeclient.DoNotRetry {
			t.Errorf("the write of a second host ends with %v, want that access is denied", err)
		}
		b.want(t, 1)
		check(t, a.Shutdown())
		if got := f.Machines[0].Parts().Cluster.Attachments().All(); len(got) > 0 {
			t.Errorf("got %+v, want no attachment", got)
		}
		check(t, f.connect(1, "b", "vol").put(2))
	})
}

func TestAVolumeKeepsItsUUIDAndSharesItWithNoOther(t *testing.T) {
	onFabric(t, func(t *testing.T, f *nvmeCluster) {
		uuid := func(zone sheep.ZoneID, name string) string {
			ids, err := f.connect(zone, "a", name).Identify(3)
			check(t, err)
			return string(ids[4:20])
		}
		before, old := uuid(0, "vol"), f.connect(0, "a", "vol")
		_, err := f.volumes.Snapshot(t.Context(), admin.SnapshotRequest{Name: "vol", Tag: "one"})
		check(t, err)
		_, err = f.volumes.Clone(t.Context(), admin.CloneRequest{Source: admin.Ref{Name: "vol", Tag: "one"}, Name: "clone"})
		check(t, err)
		if uuid(1, "vol") != before {
			t.Error("the UUID changes with the node, or with a snapshot")
		}
		_, err = f.volumes.Delete(t.Context(), admin.DeleteRequest{Ref: admin.Ref{Name: "vol"}})
		check(t, err)
		_, err = f.volumes.Create(t.Context(), admin.CreateRequest{Name: "vol", Size: 4 << 20})
		check(t, err)
		if old.put(1) == nil {
			t.Error("the host of a deleted volume writes to its namesake")
		}
		all := []string{before, uuid(0, "vol"), uuid(0, "clone"), uuid(0, "vol@one")}
		if slices.Sort(all); len(slices.Compact(all)) != 4 {
			t.Errorf("got the UUIDs %x, want four different ones", all)
		}
	})
}

// TestAHostThatReconnectsSparesANamesake: Linux sends its waiting writes on a new controller before it
// has looked at the UUID.
func TestAHostThatReconnectsSparesANamesake(t *testing.T) {
	onFabric(t, func(t *testing.T, f *nvmeCluster) {
		old := f.connect(0, "a", "vol").Namespace
		for fresh, left := old, 3; fresh == old; left-- { // two volumes in 65 535 have one id
			if left == 0 {
				t.Fatalf("each volume has the id %d", old)
			}
			_, err := f.volumes.Delete(t.Context(), admin.DeleteRequest{Ref: admin.Ref{Name: "vol"}})
			check(t, err)
			_, err = f.volumes.Create(t.Context(), admin.CreateRequest{Name: "vol", Size: 4 << 20})
			check(t, err)
			fresh = f.connect(1, "b", "vol").Namespace
		}
		reader := f.connect(1, "b", "vol")
		f.known = old
		if err := f.connect(0, "a", "vol").put(1); err != 0x00b|nvmeclient.DoNotRetry {
			t.Errorf("the write ends with %v, want that the namespace is invalid", err)
		}
		reader.want(t, 0)
	})
}

func TestDiscoveryNamesTheNodesThatArePresent(t *testing.T) {
	onFabric(t, func(t *testing.T, f *nvmeCluster) {
		p, err := f.tryConnect(1, "nqn.host-a", nvmeclient.Discovery)
		check(t, err)
		defer p.Close()
		for _, want := range []string{"10.0.0.1 10.0.0.2 10.0.0.3", "10.0.0.2 10.0.0.3"} {
			log, err := p.Log(0x70, 0, 4096)
			check(t, err)
			var got []string
			for i := range int(log[8]) {
				got = append(got, strings.TrimSpace(string(log[1024*(i+1)+512:][:256])))
			}
			if strings.Join(got, " ") != want {
				t.Errorf("got %q, want %s", got, want)
			}
			if f.Machines[0].Running() {
				f.Machines[0].Stop()
				<-p.Events
			}
		}
	})
}
