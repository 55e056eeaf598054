package vdi

import (
	"encoding/binary"
	"errors"
	"slices"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// WatchMap calls fn for every write to the map of v that this gateway applies as the
// owner. owners are the new slots from first on. nil means that the map is unknown, as
// after a failed write.
//
// The calls come in the order of the writes. Each precedes the next request to the inode
// and the removal of released objects. fn must not wait or keep owners. No call runs
// after stop has returned.
func (g *Guard) WatchMap(v sheep.VDIID, fn func(first uint32, owners []sheep.VDIID)) (stop func()) {
	return g.watchers.add(v, fn)
}

// watchers holds the callbacks of WatchMap. The zero value is ready.
type watchers struct {
	mu   sync.RWMutex
	list map[sheep.VDIID][]*watcher // guarded by mu
}

type watcher struct {
	fn func(first uint32, owners []sheep.VDIID)
}

func (ws *watchers) add(v sheep.VDIID, fn func(uint32, []sheep.VDIID)) (stop func()) {
	w := &watcher{fn}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.list == nil {
		ws.list = make(map[sheep.VDIID][]*watcher)
	}
	ws.list[v] = append(ws.list[v], w)
	return func() {
		ws.mu.Lock()
		defer ws.mu.Unlock()
		rest := slices.DeleteFunc(ws.list[v], func(o *watcher) bool { return o == w })
		if ws.list[v] = rest; len(rest) == 0 {
			delete(ws.list, v)
		}
	}
}

// errMapUnknown makes notify invalidate the whole map.
var errMapUnknown = errors.New("the map was written by somebody else")

// notifyEntries is notify for tree entries with consecutive indexes.
func (ws *watchers) notifyEntries(v sheep.VDIID, entries []proto.BTreeEntry) {
	slots := make([]byte, 0, len(entries)*proto.MapEntrySize)
	for _, e := range entries {
		slots = binary.LittleEndian.AppendUint32(slots, uint32(e.VDI))
	}
	ws.notify(v, entries[0].Index, slots, nil)
}

// notify passes the slots from first on to the watchers of v. After an error it passes
// nil.
func (ws *watchers) notify(v sheep.VDIID, first uint32, slots []byte, err error) {
	ws.mu.RLock()
	defer ws.mu.RUnlock()
	list := ws.list[v]
	if len(list) == 0 {
		return
	}
	var owners []sheep.VDIID
	if err == nil {
		owners = make([]sheep.VDIID, len(slots)/proto.MapEntrySize)
		for i := range owners {
			owners[i] = inode.OwnerAt(slots, i)
		}
	}
	for _, w := range list {
		w.fn(first, owners)
	}
}
