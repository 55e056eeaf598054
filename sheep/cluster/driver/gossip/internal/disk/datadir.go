package disk

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
)

// The keys of selfBucket.
var (
	versionKey = []byte("version") // of the database and of the log's commands: one byte
	idKey      = []byte("id")      // 16 hexadecimal digits, drawn when the directory was made
	clusterKey = []byte("cluster") // see ClusterID
	addressKey = []byte("address") // of this node when it started last
	peersKey   = []byte("peers")   // lines of ID, blank, address
	rejoinKey  = []byte("rejoin")  // a ClusterID and the time of the request: the next start sets the log aside, to follow that timeline
	recoverKey = []byte("recover") // a ClusterID and the time of the request, since the machine started: the next start begins that timeline
	foundedKey = []byte("founded") // a ClusterID: this node has begun that cluster
	renewKey   = []byte("renew")   // the time of the request: the next start sets the log aside, and draws another ID
	partedKey  = []byte("parted")  // the store's last run when the log was set aside; one byte until that is known
	callerKey  = []byte("caller")  // a ClusterID and an address: that node made this one give up a cluster that it had begun
)

const dataVersion = 1

// A Dir is what a node keeps in its store directory: its own ID, the
// addresses of its peers, and Raft's log and snapshots.
type Dir struct {
	*logStore
	Storage Storage
	ID      string
}

// Open opens a storage, and carries out the requests of the last process. gossip.Config
// describes the arguments.
func Open(open func() (Storage, error), clock func() int64, inUse func() bool) (*Dir, error) {
	s, err := open()
	if err != nil {
		return nil, fmt.Errorf("open the cluster's log: %w", err)
	}
	h := &Dir{logStore: &logStore{db: s, clock: clock}, Storage: s}
	if err := cmp.Or(h.renewIfAsked(), h.identify(), h.resetIfAsked(inUse), h.identify()); err != nil {
		return nil, errors.Join(fmt.Errorf("open the cluster's log: %w", err), s.Close())
	}
	return h, nil
}

// Close closes the storage.
func (h *Dir) Close() error { return h.Storage.Close() }

// identify reads this node's ID, or draws one.
func (h *Dir) identify() error {
	b, err := h.get(selfBucket, idKey)
	if err != nil {
		return err
	}
	if len(b) == 0 {
		var raw [8]byte
		rand.Read(raw[:])
		b = []byte(hex.EncodeToString(raw[:]))
		if err := cmp.Or(h.put(selfBucket, versionKey, []byte{dataVersion}), h.put(selfBucket, idKey, b)); err != nil {
			return err
		}
	}
	h.ID = string(b)
	v, err := h.get(selfBucket, versionKey)
	if err == nil && (len(v) != 1 || v[0] != dataVersion) {
		err = fmt.Errorf("%w: the directory has version %d, not %d", sheep.ErrVersion, v, dataVersion)
	}
	return err
}

// ClusterID returns this node's cluster. A founding that a crash interrupted counts,
// because other nodes may already know its ID.
func (h *Dir) ClusterID() (fsm.ClusterID, error) {
	b, err := h.get(selfBucket, clusterKey)
	if err == nil && b == nil {
		b, err = h.get(selfBucket, foundedKey)
	}
	if err != nil || b == nil {
		return fsm.ClusterID{}, err
	}
	return fsm.DecodeClusterID(b)
}

// SetClusterID records the cluster of this node.
func (h *Dir) SetClusterID(id fsm.ClusterID) error {
	return h.put(selfBucket, clusterKey, id.Append(nil))
}

// AskRecovery asks the next start to begin the timeline id. The request expires after
// recoverWithin.
func (h *Dir) AskRecovery(id fsm.ClusterID) error {
	return h.put(selfBucket, recoverKey, be.AppendUint64(id.Append(nil), uint64(h.clock())))
}

// recoverWithin is how long a request to begin a timeline stays valid. After a longer
// outage the others may have gone on, and may not be reachable yet.
const recoverWithin = 5 * time.Minute

// Recovery returns the requested timeline, if any, and whether the request is still valid.
func (h *Dir) Recovery() (id fsm.ClusterID, recent bool, err error) {
	b, err := h.get(selfBucket, recoverKey)
	if err != nil || b == nil {
		return fsm.ClusterID{}, false, err
	}
	if id, err = fsm.DecodeClusterID(b[:min(len(b), fsm.ClusterIDSize)]); err != nil || len(b) != fsm.ClusterIDSize+8 {
		return id, false, err
	}
	since := time.Duration(h.clock() - int64(be.Uint64(b[fsm.ClusterIDSize:])))
	return id, since >= 0 && since < recoverWithin, nil
}

// EndRecovery removes the request of AskRecovery.
func (h *Dir) EndRecovery() error { return h.remove(selfBucket, recoverKey) }

// Peers returns the addresses of other nodes, by ID, as they were last known.
func (h *Dir) Peers() (map[string]string, error) {
	b, err := h.get(selfBucket, peersKey)
	if err != nil {
		return nil, err
	}
	peers := map[string]string{}
	for line := range strings.Lines(string(b)) {
		if id, addr, ok := strings.Cut(strings.TrimSpace(line), " "); ok {
			peers[id] = addr
		}
	}
	return peers, nil
}

// SetPeers is the inverse of Peers.
func (h *Dir) SetPeers(peers map[string]string) error {
	var b strings.Builder
	for _, id := range slices.Sorted(maps.Keys(peers)) {
		fmt.Fprintln(&b, id, peers[id])
	}
	return h.put(selfBucket, peersKey, []byte(b.String()))
}

// Caller returns the node, if any, whose call made this one abandon a cluster that it had
// founded.
func (h *Dir) Caller() ([]Caller, error) {
	b, err := h.get(selfBucket, callerKey)
	if err != nil || len(b) < fsm.ClusterIDSize {
		return nil, err
	}
	id, err := fsm.DecodeClusterID(b[:fsm.ClusterIDSize])
	return []Caller{{string(b[fsm.ClusterIDSize:]), id}}, err
}

// SetCaller is the inverse of Caller.
func (h *Dir) SetCaller(c Caller) error {
	return h.put(selfBucket, callerKey, append(c.Cluster.Append(nil), c.Addr...))
}

// HasFounded reports whether this node has begun the cluster id.
func (h *Dir) HasFounded(id fsm.ClusterID) (bool, error) {
	b, err := h.get(selfBucket, foundedKey)
	return id.Known() && bytes.Equal(b, id.Append(nil)), err
}

// A Caller is a node of another cluster that gossips with this one.
type Caller struct {
	Addr    string
	Cluster fsm.ClusterID
}

// SetFounded records that this node begins the cluster id.
func (h *Dir) SetFounded(id fsm.ClusterID) error {
	return h.put(selfBucket, foundedKey, id.Append(nil))
}

// Address returns this node's at its last start, or "".
func (h *Dir) Address() (string, error) {
	b, err := h.get(selfBucket, addressKey)
	return string(b), err
}

// SetAddress is the inverse of address.
func (h *Dir) SetAddress(addr string) error { return h.put(selfBucket, addressKey, []byte(addr)) }
