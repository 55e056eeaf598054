package corosync

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/driver/broadcast"
)

const (
	busyPause     = 5 * time.Millisecond   // before a message is offered again; libcpg has no event for that
	pollTimeout   = 100 * time.Millisecond // after which Receive looks at its context
	countInterval = time.Second            // between two readings of the nodelist
)

// A group is this process's membership of a closed process group.
type group struct {
	lib       *library
	cpg, cmap handle
	fd        int32 // readable when cpg has events
	hosts     atomic.Int32

	deliver func(host uint32, data []byte) // of Receive
}

func join(name string) (broadcast.Bus, error) {
	if len(name) > maxGroupNameLength {
		return nil, fmt.Errorf("corosync: %w: the name %q is too long", sheep.ErrInvalid, name)
	}
	lib, err := load()
	if err != nil {
		return nil, err
	}
	g := &group{lib: lib}
	if err := g.open(name); err != nil {
		g.Close()
		return nil, err
	}
	return g, nil
}

func (g *group) open(name string) error {
	if err := g.lib.check("connect", g.lib.cmapInitialize(&g.cmap)); err != nil {
		return err
	}
	if err := g.countHosts(); err != nil {
		return err
	}
	if err := g.lib.check("connect", g.lib.cpgInitialize(&g.cpg, modelV1, &model{version: modelV1, deliver: g.lib.callback}, 0)); err != nil {
		return err
	}
	g.lib.groups.Store(g.cpg, g)
	if err := g.lib.check("connect", g.lib.cpgFD(g.cpg, &g.fd)); err != nil {
		return err
	}
	id := groupName{length: uint32(len(name))}
	copy(id.value[:], name)
	result := g.lib.cpgJoin(g.cpg, &id)
	if result == resultExist { // may pass: a sheep that rejoins keeps its process id
		return errors.New("corosync: another process with the same process id is in the group (containers: share the host's process ids)")
	}
	return g.lib.check("join "+name, result)
}

// countHosts reads the length of the nodelist. It keeps the old length during a reload of
// the configuration, when the list may be incomplete.
func (g *group) countHosts() error {
	busy := g.reloading()
	n := int32(0)
	result := g.lookUp("nodelist.node.0.ring0_addr")
	for result == resultOK {
		n++
		result = g.lookUp(fmt.Sprintf("nodelist.node.%d.ring0_addr", n))
	}
	switch {
	case result != resultNotExist:
		return g.lib.check("read the nodelist", result)
	case n == 0 || busy || g.reloading():
		return errors.New("corosync: the nodelist is being reloaded, or has no ring0_addr")
	}
	g.hosts.Store(n)
	return nil
}

func (g *group) lookUp(key string) result { return g.lib.cmapGet(g.cmap, key, 0, 0, 0) }

func (g *group) reloading() bool {
	var value uint8
	return g.lib.cmapGetUint8(g.cmap, "config.reload_in_progress", &value) == resultOK && value != 0
}

func (g *group) Hosts() int { return int(g.hosts.Load()) }

func (g *group) Send(ctx context.Context, data []byte) error {
	message := &unix.Iovec{Base: &data[0]}
	message.SetLen(len(data))
	var pinned runtime.Pinner // C follows the pointer within message
	pinned.Pin(message.Base)
	defer pinned.Unpin()
	for {
		result := g.lib.cpgMulticast(g.cpg, orderAgreed, message, 1)
		if result != resultTryAgain {
			return g.lib.check("send", result)
		}
		select {
		case <-time.After(busyPause):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func (g *group) Receive(ctx context.Context, deliver func(host uint32, data []byte)) error {
	g.deliver = deliver
	for counted := time.Now(); ctx.Err() == nil; {
		fds := []unix.PollFd{{Fd: g.fd, Events: unix.POLLIN}}
		if _, err := unix.Poll(fds, int(pollTimeout.Milliseconds())); err != nil && err != unix.EINTR {
			return fmt.Errorf("corosync: receive: %w", err)
		}
		if result := g.lib.cpgDispatch(g.cpg, dispatchOneIfThere); result != resultOK && result != resultTryAgain {
			return g.lib.check("receive", result)
		}
		if time.Since(counted) >= countInterval {
			counted = time.Now()
			_ = g.countHosts() // the last count stays; cpg_dispatch reports a dead Corosync
		}
	}
	return context.Cause(ctx)
}

// deliver is the callback of libcpg for a message. It runs within cpgDispatch.
func (l *library) deliver(h handle, _ *groupName, host, _ uint32, data *byte, size uintptr) {
	if g, ok := l.groups.Load(h); ok {
		g.(*group).deliver(host, bytes.Clone(unsafe.Slice(data, size)))
	}
}

// Close also leaves the group. The libraries refuse handles that were never opened.
func (g *group) Close() error {
	g.lib.groups.Delete(g.cpg)
	return errors.Join(g.lib.check("close", g.lib.cpgFinalize(g.cpg)), g.lib.check("close", g.lib.cmapFinalize(g.cmap)))
}
