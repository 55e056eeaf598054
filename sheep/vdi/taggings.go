package vdi

import (
	"net"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/inode"
	"sheepdog/sheep/proto"
)

// Native clients take a snapshot in two steps: they write its tag into the inode of
// the VDI that they know as the head, and then ask for a snapshot of that VDI. When
// somebody else takes one at the same time, the second step is about a head that is
// none any more, and means another thing then: that the disk goes back to that
// snapshot. So the Guard remembers for a while who wrote which tag, and the second step
// takes a snapshot of the present head with that tag.

// How many taggings are remembered, and for how long.
const (
	maxTaggings = 256
	taggingAge  = time.Minute
)

// A tagging is a tag that a client has written for a snapshot to come.
type tagging struct {
	vdi    sheep.VDIID
	client string // its address
	tag    string
	saved  bool // the state of a VM goes with it, which belongs to that VDI
	at     time.Time
}

type taggings struct {
	mu   sync.Mutex
	list []tagging // guarded by mu; the oldest first
}

// note remembers the tag that a write to the inode of a VDI has, if it is for a
// snapshot: dog writes nothing but the tag, QEMU the header of a head with a tag.
func (t *taggings) note(client string, vdi sheep.VDIID, w *sheep.Write) {
	n := tagging{vdi: vdi, client: client, at: time.Now()}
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

// take returns what the client that now asks for a snapshot of a VDI has written
// before, on the same connection or else from the same machine.
func (t *taggings) take(client string, vdi sheep.VDIID) (tagging, bool) {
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
	return tagging{}, false
}

// forget drops what is too old or too much. The caller holds t.mu.
func (t *taggings) forget() {
	old := max(0, len(t.list)-maxTaggings+1)
	for old < len(t.list) && time.Since(t.list[old].at) > taggingAge {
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
