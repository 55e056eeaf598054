package access_test

import (
	"bytes"
	"errors"
	"net/netip"
	"strings"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
	"sheepdog/sheep/cluster/access"
)

// A player applies the steps of a script to a table. A connection is named by its client (x or y),
// its gateway (1 or 2), and any further letters.
type player struct {
	table access.Table
	index uint64
	conns map[string]*access.Writer
}

func gateOf(conn string) access.Gate {
	addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, conn[1]}), 7000)
	return access.Gate{Life: sheep.Incarnation(conn[1]), Node: sheep.Node{Addr: addr}, Locks: true}
}

// play applies "CONNECTION VERB" and returns its result.
func (p *player) play(step string) string {
	conn, verb, _ := strings.Cut(step, " ")
	w, at := p.conns[conn], gateOf(conn)
	if w == nil {
		machine := netip.AddrFrom4([4]byte{10, 0, 1, conn[0]})
		w = &access.Writer{Client: sheep.Initiator{Kind: sheep.KindNBD, Machine: machine, Name: conn[:1]}, Birth: p.index}
		p.conns[conn] = w
	}
	p.index++
	now := access.Step{Index: p.index, Time: int64(p.index)}
	switch verb {
	case "claims", "insists":
		c := access.Claim{Disk: "disk", Writer: *w}
		if verb == "insists" {
			c.Overdue = p.index
		}
		grant, err := p.table.Claim(c, at, now)
		return result(grant.Fence, err)
	case "writes":
		return result(access.NoFence, p.table.Judge("disk", w, at, true))
	case "closes":
		return result(p.table.Sight("disk", w, access.Closed, at, p.index), nil)
	case "breaks":
		return result(p.table.Sight("disk", w, access.Broken, at, p.index), nil)
	case "has its machine detached":
		return result(p.table.Obey(access.Order{Disk: "disk", Order: sheep.OrderDetach, Holder: w.Client.Machine.String()}, now))
	case "opens":
		return "ok"
	}
	order := map[string]sheep.AccessOrder{
		"is detached": sheep.OrderDetach, "is admitted": sheep.OrderUnblock, "shares": sheep.OrderShare,
		"protects": sheep.OrderProtect, "unprotects": sheep.OrderUnprotect,
	}[verb]
	return result(p.table.Obey(access.Order{Disk: "disk", Order: order, Holder: w.Client.String()}, now))
}

func result(f access.Fence, err error) string {
	if r, ok := errors.AsType[*access.Refusal](err); ok {
		return []string{"in use", "blocked", "machine blocked", "reserved", "evicted", "read-only"}[r.Reason]
	}
	switch {
	case errors.Is(err, sheep.ErrOvertaken):
		return "overtaken"
	case errors.Is(err, access.ErrUnclaimed):
		return "unclaimed"
	case errors.Is(err, sheep.ErrVDILocked):
		return "locked"
	case err != nil:
		return err.Error()
	}
	return []string{"ok", "drain", "move"}[f]
}

func TestWhoMayChangeADisk(t *testing.T) {
	for name, script := range map[string]string{
		"opening takes nothing":         "x1 opens: ok; y2 writes: unclaimed; y2 claims: ok; y2 writes: ok; x1 writes: in use",
		"a close frees the disk":        "x1 claims: ok; y2 claims: in use; x1 closes: ok; y2 claims: ok",
		"a newer connection overtakes":  "x1 claims: ok; x2 claims: move; x1 writes: overtaken; x1 claims: overtaken; x2 writes: ok",
		"a client may return":           "x1 claims: ok; x2 claims: move; x1b claims: move; x1 writes: overtaken; x2 writes: overtaken",
		"a client that is away holds":   "x1 claims: ok; x1 breaks: ok; y2 claims: in use; x1b claims: ok",
		"a present client is not moved": "x1 claims: ok; y2 insists: in use",
		"who was displaced stays out":   "x1 claims: ok; x1 breaks: ok; y2 insists: move; y2 closes: ok; x1b claims: blocked",
		"an old connection stays out":   "x1 claims: ok; x1 is detached: drain; x1 writes: blocked; x1 is admitted: ok; x1 writes: evicted; x1b claims: ok",
		"a machine stays out":           "x1 opens: ok; x1 has its machine detached: drain; x1b claims: machine blocked; y2 claims: ok",
		"a protected disk has none":     "x1 claims: ok; y2 protects: locked; x1 closes: ok; y2 protects: ok; x1 writes: read-only; y2 insists: read-only; y2 unprotects: ok; y2 claims: ok",
		"a shared disk has many":        "x1 claims: ok; x1 shares: ok; y2 claims: ok; x1 writes: ok; x2 claims: drain",
	} {
		t.Run(name, func(t *testing.T) {
			p := &player{conns: map[string]*access.Writer{}}
			for line := range strings.SplitSeq(script, "; ") {
				step, want, _ := strings.Cut(line, ": ")
				if got := p.play(step); got != want {
					t.Fatalf("%s: got %q, want %q", step, got, want)
				}
				saved := p.table.Append(nil)
				d := codec.NewDecoder(saved)
				if p.table = access.DecodeTable(d); d.End() != nil || !bytes.Equal(p.table.Append(nil), saved) {
					t.Fatalf("%s: the table does not survive its encoding", step)
				}
			}
		})
	}
}

func TestAProtectionOutlivesTheLog(t *testing.T) {
	p := &player{conns: map[string]*access.Writer{}}
	p.play("x1 protects")
	var next access.Table
	if !next.Accept(p.table, 1) || !next.ReadOnly("disk") {
		t.Error("clients may write the volume in the new log")
	}
}
