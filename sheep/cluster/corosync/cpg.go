//go:build corosync

package corosync

/*
#cgo LDFLAGS: -lcpg -lcmap -lcorosync_common
#include <stdlib.h>
#include <sys/uio.h>
#include <corosync/cmap.h>
#include <corosync/cpg.h>

extern void sheepDeliver(cpg_handle_t, struct cpg_name *, uint32_t, uint32_t, void *, size_t);

static inline cs_error_t initialize(cpg_handle_t *h, uintptr_t context) {
	cpg_model_v1_data_t model = {.model = CPG_MODEL_V1, .cpg_deliver_fn = (cpg_deliver_fn_t)sheepDeliver};
	return cpg_model_initialize(h, CPG_MODEL_V1, (cpg_model_data_t *)&model, (void *)context);
}

static inline uintptr_t context_of(cpg_handle_t h) {
	void *context = NULL;
	cpg_context_get(h, &context);
	return (uintptr_t)context;
}

static inline cs_error_t multicast(cpg_handle_t h, void *data, size_t size) {
	struct iovec v = {data, size};
	return cpg_mcast_joined(h, CPG_TYPE_AGREED, &v, 1);
}
*/
import "C"

import (
	"context"
	"errors"
	"fmt"
	"runtime/cgo"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/broadcast"
)

// Supported says whether this program was built with the driver.
const Supported = true

const (
	busyPause     = 5 * time.Millisecond   // before a message is offered again; libcpg has no event for that
	pollTimeout   = 100 * time.Millisecond // after which Receive looks at its context
	countInterval = time.Second            // between two readings of the nodelist
)

// A group is this process's membership of a closed process group.
type group struct {
	self  cgo.Handle // by which the callback finds the group
	cpg   C.cpg_handle_t
	cmap  C.cmap_handle_t
	fd    C.int // readable when cpg has events
	hosts atomic.Int32

	deliver func(host uint32, data []byte) // of Receive
}

func join(name string) (broadcast.Bus, error) {
	if len(name) > C.CPG_MAX_NAME_LENGTH {
		return nil, fmt.Errorf("corosync: %w: the name %q is too long", sheep.ErrInvalid, name)
	}
	g := &group{}
	g.self = cgo.NewHandle(g)
	if err := g.open(name); err != nil {
		g.Close()
		return nil, err
	}
	return g, nil
}

func (g *group) open(name string) error {
	if err := check("connect", C.cmap_initialize(&g.cmap)); err != nil {
		return err
	}
	if err := g.countHosts(); err != nil {
		return err
	}
	if err := check("connect", C.initialize(&g.cpg, C.uintptr_t(g.self))); err != nil {
		return err
	}
	if err := check("connect", C.cpg_fd_get(g.cpg, &g.fd)); err != nil {
		return err
	}
	id := C.struct_cpg_name{length: C.uint32_t(len(name))}
	for i := range len(name) {
		id.value[i] = C.char(name[i])
	}
	result := C.cpg_join(g.cpg, &id)
	if result == C.CS_ERR_EXIST { // may pass: a sheep that rejoins keeps its process id
		return errors.New("corosync: another process with the same process id is in the group (containers: share the host's process ids)")
	}
	return check("join "+name, result)
}

// countHosts reads the length of the nodelist. It keeps the old length during a reload of
// the configuration, when the list may be incomplete.
func (g *group) countHosts() error {
	busy := g.reloading()
	n := int32(0)
	result := g.lookUp("nodelist.node.0.ring0_addr")
	for result == C.CS_OK {
		n++
		result = g.lookUp(fmt.Sprintf("nodelist.node.%d.ring0_addr", n))
	}
	switch {
	case result != C.CS_ERR_NOT_EXIST:
		return check("read the nodelist", result)
	case n == 0 || busy || g.reloading():
		return errors.New("corosync: the nodelist is being reloaded, or has no ring0_addr")
	}
	g.hosts.Store(n)
	return nil
}

func (g *group) lookUp(key string) C.cs_error_t {
	name := C.CString(key)
	defer C.free(unsafe.Pointer(name))
	return C.cmap_get(g.cmap, name, nil, nil, nil)
}

func (g *group) reloading() bool {
	name := C.CString("config.reload_in_progress")
	defer C.free(unsafe.Pointer(name))
	var value C.uint8_t
	return C.cmap_get_uint8(g.cmap, name, &value) == C.CS_OK && value != 0
}

func (g *group) Hosts() int { return int(g.hosts.Load()) }

func (g *group) Send(ctx context.Context, data []byte) error {
	for {
		result := C.multicast(g.cpg, unsafe.Pointer(&data[0]), C.size_t(len(data)))
		if result != C.CS_ERR_TRY_AGAIN {
			return check("send", result)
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
		fds := []unix.PollFd{{Fd: int32(g.fd), Events: unix.POLLIN}}
		if _, err := unix.Poll(fds, int(pollTimeout.Milliseconds())); err != nil && err != unix.EINTR {
			return fmt.Errorf("corosync: receive: %w", err)
		}
		if result := C.cpg_dispatch(g.cpg, C.CS_DISPATCH_ONE_NONBLOCKING); result != C.CS_OK && result != C.CS_ERR_TRY_AGAIN {
			return check("receive", result)
		}
		if time.Since(counted) >= countInterval {
			counted = time.Now()
			_ = g.countHosts() // the last count stays; cpg_dispatch reports a dead Corosync
		}
	}
	return context.Cause(ctx)
}

//export sheepDeliver
func sheepDeliver(h C.cpg_handle_t, name *C.struct_cpg_name, host, pid C.uint32_t, data unsafe.Pointer, size C.size_t) {
	g := cgo.Handle(C.context_of(h)).Value().(*group)
	g.deliver(uint32(host), C.GoBytes(data, C.int(size)))
}

// Close also leaves the group. The libraries refuse handles that were never opened.
func (g *group) Close() error {
	defer g.self.Delete()
	return errors.Join(check("close", C.cpg_finalize(g.cpg)), check("close", C.cmap_finalize(g.cmap)))
}

func check(what string, result C.cs_error_t) error {
	if result == C.CS_OK {
		return nil
	}
	return fmt.Errorf("corosync: %s: %s", what, C.GoString(C.cs_strerror(result)))
}
