package gossip

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep/rpc/auth"
)

// A beacon is a multicast datagram by which a node tells its network where it is:
//
//	offset  size  field
//	     0     7  "SHEEP", the version 1, and "b"
//	     7    16  IP address of the cluster's traffic; IPv4 in its mapped form
//	    23     2  port
//	    25     -  bytes 0 to 24 again, sealed with the cluster key; none if the sender has no key yet
//
// A beacon decides nothing. Its receiver asks the address over TLS, and believes only the
// answer. So the replay of a beacon costs one request, to an address that a node once had.
type beacon struct {
	addr netip.AddrPort
	seal []byte
}

const (
	beaconMagic = "SHEEP\x01b"
	beaconSize  = len(beaconMagic) + 18 // without the seal
	maxBeacon   = 128                   // bytes that a receiver reads

	beaconEvery = 500 * time.Millisecond // between the beacons of a node in a small cluster
	beaconShare = 4                      // a larger cluster sends as many beacons as one of this size

	maxNeighbours = 16 // addresses that a node remembers from beacons
)

func newBeacon(addr netip.AddrPort, keys *auth.Keyring) beacon {
	return beacon{addr, keys.Seal(beacon{addr: addr}.append(nil))}
}

func (b beacon) append(p []byte) []byte {
	ip := b.addr.Addr().As16()
	p = append(append(p, beaconMagic...), ip[:]...)
	return append(binary.LittleEndian.AppendUint16(p, b.addr.Port()), b.seal...)
}

// decodeBeacon returns false if p is no beacon. The result refers to p.
func decodeBeacon(p []byte) (beacon, bool) {
	if len(p) < beaconSize || !bytes.HasPrefix(p, []byte(beaconMagic)) {
		return beacon{}, false
	}
	ip := netip.AddrFrom16([16]byte(p[len(beaconMagic):])).Unmap()
	return beacon{netip.AddrPortFrom(ip, binary.LittleEndian.Uint16(p[beaconSize-2:])), p[beaconSize:]}, true
}

// isSealedBy reports whether the sender has a key of a closed ring.
func (b beacon) isSealedBy(keys *auth.Keyring) bool {
	plain, ok := keys.Unseal(b.seal)
	return ok && !keys.Open() && bytes.Equal(plain, beacon{addr: b.addr}.append(nil))
}

// receiveBeacons calls f for each beacon until the group is closed.
func receiveBeacons(group io.Reader, f func(beacon)) {
	buf := make([]byte, maxBeacon)
	for {
		n, err := group.Read(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if b, ok := decodeBeacon(buf[:n]); ok && err == nil {
			f(b)
		}
	}
}

// exchangeBeacons announces this node and notes its neighbours until ctx ends. A node
// without a key announces nothing.
func (f *founding) exchangeBeacons(ctx context.Context) {
	if f.d.cfg.Multicast == nil {
		return
	}
	group, err := f.d.cfg.Multicast(f.d.mux.Advertise.Addr())
	if err != nil {
		f.d.log.Warn("this node cannot use multicast; new machines find it only with -c gossip:ADDRESS", "err", err)
		return
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	defer group.Close()
	wg.Go(func() { receiveBeacons(group, f.hear) })
	for {
		if !f.d.cfg.Keys.Open() {
			if _, err := group.Write(newBeacon(f.d.mux.Advertise, f.d.cfg.Keys).append(nil)); err != nil {
				f.d.log.Debug("send a beacon", "err", err)
			}
		}
		every := beaconEvery * time.Duration(max(1, len(f.d.applier.members())/beaconShare))
		select {
		case <-time.After(every/2 + rand.N(every)):
		case <-ctx.Done():
			return
		}
	}
}

// hear notes the sender of a beacon as a neighbour. The newest neighbour displaces the oldest.
func (f *founding) hear(b beacon) {
	if b.addr == f.d.mux.Advertise || f.settled.Load() {
		return
	}
	if !b.isSealedBy(f.d.cfg.Keys) {
		f.strangers.Log(f.d.log, "a sheep on this network has not this node's key; if both are to be one cluster, "+
			"copy the key file from one to the other, and restart sheep there", "node", b.addr, "file", f.d.cfg.Keys.File())
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if addr := b.addr.String(); !slices.Contains(f.neighbours, addr) {
		f.neighbours = append(f.neighbours[max(0, len(f.neighbours)-maxNeighbours+1):], addr)
	}
}

// FindKeyHolder is for a machine that is about to create a cluster key. It listens to the
// group as long as a founder does, and closes it. It returns another machine that has a key
// or is to create one. Of several machines without a key, that with the lowest address is.
//
// Nothing proves the result. It is good only for advice to an operator.
func FindKeyHolder(group io.ReadWriteCloser, own netip.AddrPort) (holder netip.Addr, found bool) {
	var keyed netip.Addr
	lowest := own.Addr()
	var wg sync.WaitGroup
	wg.Go(func() {
		receiveBeacons(group, func(b beacon) {
			switch from := b.addr.Addr(); {
			case from != own.Addr() && len(b.seal) > 0:
				keyed = from
			case from.Less(lowest):
				lowest = from
			}
		})
	})
	for range defaultFoundAfter / beaconEvery {
		_, _ = group.Write(beacon{addr: own}.append(nil)) // without multicast nobody is found
		time.Sleep(beaconEvery)
	}
	group.Close()
	wg.Wait()
	if keyed.IsValid() {
		return keyed, true
	}
	return lowest, lowest != own.Addr()
}
