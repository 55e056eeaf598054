package corosync

import (
	"fmt"
	"sync"

	"github.com/ebitengine/purego"
	"golang.org/x/sys/unix"

	"sheepdog/sheep"
)

// A result is a cs_error_t.
type result int32

// The numbers of Corosync's interface: never renumber.
const (
	resultOK       result = 1
	resultTryAgain result = 6
	resultAccess   result = 11
	resultNotExist result = 12
	resultExist    result = 14

	modelV1            = 1
	orderAgreed        = 2
	dispatchOneIfThere = 4
	maxGroupNameLength = 128
)

// A handle names a connection to Corosync.
type handle uint64

// A model is a cpg_model_v1_data_t. The driver wants no callback but that for messages.
type model struct {
	version int32
	deliver uintptr
	_, _    uintptr // the callbacks for changes of the members and of the ring
	_       uint32  // flags
}

// A groupName is a struct cpg_name.
type groupName struct {
	length uint32
	value  [maxGroupNameLength]byte
}

// A library has the functions of libcpg and libcmap that the driver calls.
type library struct {
	cpgInitialize  func(h *handle, version int32, m *model, context uintptr) result
	cpgFinalize    func(handle) result
	cpgFD          func(h handle, fd *int32) result
	cpgJoin        func(handle, *groupName) result
	cpgMulticast   func(h handle, order int32, parts *unix.Iovec, count uint32) result
	cpgDispatch    func(h handle, how int32) result
	cmapInitialize func(*handle) result
	cmapFinalize   func(handle) result
	cmapGet        func(h handle, key string, value, size, kind uintptr) result
	cmapGetUint8   func(h handle, key string, value *uint8) result
	strerror       func(result) string

	callback uintptr  // for model.deliver; a process can make only a limited number
	groups   sync.Map // from handle to *group, for the callback
}

// load opens the libraries, once for the process.
var load = sync.OnceValues(func() (*library, error) {
	const cpg, cmap, common = "libcpg.so.4", "libcmap.so.4", "libcorosync_common.so.4"
	l := &library{}
	for _, f := range []struct {
		file, symbol string
		variable     any
	}{
		{cpg, "cpg_model_initialize", &l.cpgInitialize},
		{cpg, "cpg_finalize", &l.cpgFinalize},
		{cpg, "cpg_fd_get", &l.cpgFD},
		{cpg, "cpg_join", &l.cpgJoin},
		{cpg, "cpg_mcast_joined", &l.cpgMulticast},
		{cpg, "cpg_dispatch", &l.cpgDispatch},
		{cmap, "cmap_initialize", &l.cmapInitialize},
		{cmap, "cmap_finalize", &l.cmapFinalize},
		{cmap, "cmap_get", &l.cmapGet},
		{cmap, "cmap_get_uint8", &l.cmapGetUint8},
		{common, "cs_strerror", &l.strerror},
	} {
		address, err := resolve(f.file, f.symbol)
		if err != nil {
			return nil, fmt.Errorf("corosync: %w: %w; install Corosync 3, or choose another driver with -c", sheep.ErrInvalid, err)
		}
		purego.RegisterFunc(f.variable, address)
	}
	l.callback = purego.NewCallback(l.deliver)
	return l, nil
})

func resolve(file, symbol string) (uintptr, error) {
	opened, err := purego.Dlopen(file, purego.RTLD_NOW|purego.RTLD_LOCAL)
	if err != nil {
		return 0, err
	}
	return purego.Dlsym(opened, symbol)
}

// check returns the error of a call that has tried to do what.
func (l *library) check(what string, r result) error {
	switch r {
	case resultOK:
		return nil
	case resultAccess:
		return fmt.Errorf("corosync: %s: %w: Corosync refuses this user; allow it in /etc/corosync/uidgid.d, or choose another driver with -c", what, sheep.ErrInvalid)
	}
	return fmt.Errorf("corosync: %s: %s", what, l.strerror(r))
}
