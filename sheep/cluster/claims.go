package cluster

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/netip"

	"sheepdog/sheep"
)

// Admits returns a *Refusal if w may not even open the disk: it is on the blocklist, or the
// disk is allowed to other machines only. A client that has the disk is no obstacle.
func (c *Cluster) Admits(disk string, w *Writer) error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	d := c.state.attachments.of(disk)
	return about(disk, d.admits(w, d.find(w, c.state.gate(c.inc, c.self))))
}

// Judge returns nil if w may change the VDI now, and asOf as sheep.Claim.Check does. Otherwise
// the error is ErrUnclaimed, sheep.ErrOvertaken, or matches sheep.ErrVDILocked. Judge admits
// what is no head, because the Guard protects that. claimed says that the log has granted a
// claim of w itself. Judge does not allocate unless it fails.
func (c *Cluster) Judge(id sheep.VDIID, w *Writer, claimed bool) (asOf uint32, err error) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	s := c.state
	switch st, at := s.vdis.all[id], s.gate(c.inc, c.self); {
	case st == nil || !st.isHead():
	case s.level < LevelAttachments:
		err = s.judgeLock(st, w, at)
	default:
		_, err = s.attachments.of(st.vdi.Name).judge(w, at, claimed)
		err = about(st.vdi.Name, err)
	}
	return AsOf(s.index), err
}

// AsOf returns a log index as forwarded requests carry it: its low half, and never 0.
func AsOf(index uint64) uint32 { return max(uint32(index), 1) }

// A Standing is what the log says of one client of a disk.
type Standing struct {
	State sheep.AttachmentState // empty if the client has no attachment
	Loss  uint64                // the log index of a write loss that it has yet to hear of, or 0

	// LastLoss is the log index of the disk's latest write loss, whoever it concerns.
	LastLoss uint64

	// Claimant says that the last claim is that of the connection's group. Otherwise the
	// client may have written through another gateway.
	Claimant bool
}

// StandingOf returns the standing of w's client. It does not allocate.
func (c *Cluster) StandingOf(disk string, w *Writer) (s Standing) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	d := c.state.attachments.of(disk)
	s.LastLoss = d.lost
	if r := d.find(w, c.state.gate(c.inc, c.self)); r != nil && r.state != ended {
		s.State, s.Claimant = r.state, r.group == w.groupAt(c.inc)
		if d.lost > r.told && !r.flushed {
			s.Loss = d.lost
		}
	}
	return s
}

// NativeProcesses returns the known processes that have sent LOCK_VDI for a disk, now or lately.
func (c *Cluster) NativeProcesses(disk string) (all []sheep.Process) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, r := range c.state.attachments.of(disk).records {
		if r.client.Kind == sheep.KindNative && r.client.Process.Boot != 0 {
			all = append(all, r.client.Process)
		}
	}
	return all
}

// Claim attaches the client of a connection, or moves its attachment to that connection. It
// does not wait for another client. The errors are those of Judge but for ErrUnclaimed, and
// sheep.ErrNoVDI. logged is false at feature level 2, where a lock takes the place of the claim.
func (c *Cluster) Claim(ctx context.Context, claim Claim) (logged bool, err error) {
	if c.View().Level < LevelAttachments {
		if err := c.lockFor(ctx, claim); !errors.Is(err, sheep.ErrAgain) {
			return false, err
		}
	}
	_, err = c.propose(ctx, claimMsg{claim})
	return err == nil, err
}

// Report tells the log what this gateway has seen of a client.
func (c *Cluster) Report(ctx context.Context, disk string, w Writer, seen Sighting) error {
	if c.View().Level < LevelAttachments {
		return c.unlockFor(ctx, disk, &w, seen)
	}
	return c.command(ctx, fmt.Sprintf("report on client %v of VDI %q", w.Client, disk), sightingMsg{disk, w, seen})
}

// Told records that Standing.Loss need not be reported to the client any more.
func (c *Cluster) Told(ctx context.Context, disk string, w Writer, loss uint64) error {
	return c.command(ctx, fmt.Sprintf("record that client %v of VDI %q knows of lost writes", w.Client, disk), toldMsg{disk, w, loss})
}

// MachineOf returns the address of the machine on which a client of gateway runs.
func MachineOf(c sheep.Client, gateway sheep.Node) netip.Addr {
	addr, err := netip.ParseAddrPort(c.Addr)
	if err != nil || addr.Addr().IsLoopback() {
		return gateway.Addr.Addr() // the client runs on the gateway's machine
	}
	return addr.Addr().Unmap().WithZone("")
}

// fences holds, for each VDI, the last log entry that a gateway must know before it forwards a
// request: one that has ended the right of some connection, or has recorded a write loss.
type fences struct {
	all   uint64 // for those not in ended
	ended map[sheep.VDIID]uint64
}

// pass fences all VDIs if the index jumps, as it does when the log starts over. Claims
// carry only 32 bits of the index, which cannot be compared across such a jump.
func (f *fences) pass(last, next uint64) {
	if next > last && next-last > math.MaxInt32 {
		*f = fences{all: next}
	}
}

func (f *fences) raise(vids []sheep.VDIID, index uint64) {
	for _, vid := range vids {
		if f.ended == nil {
			f.ended = make(map[sheep.VDIID]uint64)
		}
		f.ended[vid] = index
	}
}

// Forwarded returns the claim of another gateway's client. That gateway has checked the
// claim at log index asOf; see sheep.Claim.
func (c *Cluster) Forwarded(asOf uint32) sheep.Claim { return forwarded{c, asOf} }

type forwarded struct {
	cluster *Cluster
	asOf    uint32
}

// Check returns a *sheep.NotOwnerError if the VDI has a fence after asOf. The other gateway then
// checks its client again.
func (f forwarded) Check(id sheep.VDIID) (uint32, error) {
	f.cluster.mu.RLock()
	defer f.cluster.mu.RUnlock()
	ended, ok := f.cluster.fences.ended[id]
	if !ok {
		ended = f.cluster.fences.all
	}
	if ended != 0 && int32(f.asOf-uint32(ended)) < 0 { // 0 is no entry, and the first index may be any
		return 0, &sheep.NotOwnerError{VDI: id}
	}
	return f.asOf, nil
}
