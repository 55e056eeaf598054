package vdi

import (
	"net"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// Native clients take a snapshot in two steps. They write the tag into the inode of the
// head, then ask for a snapshot of that VDI. Another client may take a snapshot in
// between. The second step then names a snapshot, which would mean a rollback.
//
// So the Guard remembers for a while which client wrote which tag. The second step takes
// a snapshot of the present head with that tag.

// Bounds of the pending tags.
const (
	maxPendingTags = 256
	maxTagAge      = time.Minute
)

// A pendingTag is a tag that a client has written for a snapshot to come.
type pendingTag struct {
	vdi    sheep.VDIID
	client string // its address
	tag    string
	saved  bool // the state of a VM goes with it, which belongs to that VDI
	at     time.Time
}

type pendingTags struct {
	mu   sync.Mutex
	list []pendingTag // guarded by mu; the oldest first
}

// note remembers the tag if w prepares a snapshot. C's dog writes only the tag; QEMU
// writes the whole header.
func (t *pendingTags) note(client string, vdi sheep.VDIID, w *sheep.Write) {
	n := pendingTag{vdi: vdi, client: client, at: time.Now()}
	switch {
	case w.Off == inode.TagField && len(w.Data) == proto.LabelSize:
		n.tag = proto.Text(w.Data)
	case w.Off == 0 && len(w.Data) >= proto.InodeHeaderSize:
		h, err := proto.DecodeInodeHeader(w.Data)
		if err != nil || h.Tag == "" || h.Snapshot() {
			return
		}
		n.tag, n.saved = h.Tag, h.VMStateSize != 0
	default:
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.forget()
	t.list = append(t.list, n)
}

// take removes and returns the client's pending tag for the VDI. It prefers the same
// connection, and accepts the same machine.
func (t *pendingTags) take(client string, vdi sheep.VDIID) (pendingTag, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.forget()
	for _, same := range []func(a, b string) bool{
		func(a, b string) bool { return a == b },
		func(a, b string) bool { return hostOf(a) == hostOf(b) },
	} {
		for i, n := range slices.Backward(t.list) {
			if n.vdi == vdi && same(n.client, client) {
				t.list = slices.Delete(t.list, i, i+1)
				return n, true
			}
		}
	}
	return pendingTag{}, false
}

// forget drops expired tags and makes room for one more. The caller holds t.mu.
func (t *pendingTags) forget() {
	old := max(0, len(t.list)-maxPendingTags+1)
	for old < len(t.list) && time.Since(t.list[old].at) > maxTagAge {
		old++
	}
	t.list = slices.Delete(t.list, 0, old)
}

// hostOf returns the machine in a client's address.
func hostOf(addr string) string {
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return addr
}
