package gossip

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
)

// The keys of selfBucket.
var (
	versionKey = []byte("version") // of the database and of the log's commands: one byte
	idKey      = []byte("id")      // 16 hexadecimal digits, drawn when the directory was made
	clusterKey = []byte("cluster") // see clusterID
	addressKey = []byte("address") // of this node when it started last
	peersKey   = []byte("peers")   // lines of ID, blank, address
	rejoinKey  = []byte("rejoin")  // a clusterID and the time of the request: the next start sets the log aside, to follow that timeline
	recoverKey = []byte("recover") // a clusterID and the time of the request, since the machine started: the next start begins that timeline
	foundedKey = []byte("founded") // a clusterID: this node has begun that cluster
	renewKey   = []byte("renew")   // the time of the request: the next start sets the log aside, and draws another ID
	partedKey  = []byte("parted")  // the store's last run when the log was set aside; one byte until that is known
	callerKey  = []byte("caller")  // a clusterID and an address: that node made this one give up a cluster that it had begun
)

const dataVersion = 1

// A dataDir is what a node keeps in its store directory: its own ID, the
// addresses of its peers, and Raft's log and snapshots.
type dataDir struct {
	*logStore
	storage Storage
	id      string
}

// openDataDir opens the storage of a configuration with defaults.
func openDataDir(cfg Config) (*dataDir, error) {
	s, err := cfg.OpenStorage()
	if err != nil {
		return nil, fmt.Errorf("open the cluster's log: %w", err)
	}
	h := &dataDir{logStore: &logStore{db: s, clock: cfg.Clock}, storage: s}
	if err := cmp.Or(h.renewIfAsked(), h.identify(), h.resetIfAsked(cfg.InUse), h.identify()); err != nil {
		return nil, errors.Join(fmt.Errorf("open the cluster's log: %w", err), s.Close())
	}
	return h, nil
}

func (h *dataDir) close() error { return h.storage.Close() }

// identify reads this node's ID, or draws one.
func (h *dataDir) identify() error {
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
	h.id = string(b)
	v, err := h.get(selfBucket, versionKey)
	if err == nil && (len(v) != 1 || v[0] != dataVersion) {
		err = fmt.Errorf("%w: the directory has version %d, not %d", sheep.ErrVersion, v, dataVersion)
	}
	return err
}

// resetIfAsked carries out a request of rejoin. It sets the old log aside, and continues
// with the fetched snapshot or an empty log. It removes the request last, so the next
// start finishes the work after a crash.
//
// A node that moves to another cluster loses its ID, because it forgets its votes. It stays
// if its cluster has come into use since the request.
func (h *dataDir) resetIfAsked(inUse func() bool) error {
	asked, err := h.get(selfBucket, rejoinKey)
	if err != nil || asked == nil {
		return err
	}
	id, err := decodeClusterID(asked[:min(len(asked), clusterIDSize)])
	if err != nil {
		return err
	}
	old, err := h.clusterID()
	if err != nil {
		return err
	}
	if old.uuid != id.uuid {
		if inUse() {
			return h.remove(selfBucket, rejoinKey)
		}
		if err := h.remove(selfBucket, idKey); err != nil {
			return err
		}
	}
	if old != id { // else it crashed after that
		if err := h.storage.SetAside(fmt.Sprintf("%v-%x", old, asked[clusterIDSize:])); err != nil {
			return err
		}
	}
	if err := h.forgetLog(); err != nil {
		return err
	}
	if err := h.setClusterID(id); err != nil {
		return err
	}
	if err := h.remove(selfBucket, foundedKey); err != nil { // or a return to that cluster would begin it again
		return err
	}
	return h.remove(selfBucket, rejoinKey)
}

// rejoin asks the next start to set the log aside and follow the timeline id.
func (h *dataDir) rejoin(id clusterID) error {
	return h.put(selfBucket, rejoinKey, be.AppendUint64(id.append(nil), uint64(time.Now().UnixNano())))
}

// clusterID returns this node's cluster. A founding that a crash interrupted counts,
// because other nodes may already know its ID.
func (h *dataDir) clusterID() (clusterID, error) {
	b, err := h.get(selfBucket, clusterKey)
	if err == nil && b == nil {
		b, err = h.get(selfBucket, foundedKey)
	}
	if err != nil || b == nil {
		return clusterID{}, err
	}
	return decodeClusterID(b)
}

func (h *dataDir) setClusterID(id clusterID) error {
	return h.put(selfBucket, clusterKey, id.append(nil))
}

// askRecovery asks the next start to begin the timeline id. The request expires after
// recoverWithin.
func (h *dataDir) askRecovery(id clusterID) error {
	return h.put(selfBucket, recoverKey, be.AppendUint64(id.append(nil), uint64(h.clock())))
}

// recoverWithin is how long a request to begin a timeline stays valid. After a longer
// outage the others may have gone on, and may not be reachable yet.
const recoverWithin = 5 * time.Minute

// recovery returns the requested timeline, if any, and whether the request is still valid.
func (h *dataDir) recovery() (id clusterID, recent bool, err error) {
	b, err := h.get(selfBucket, recoverKey)
	if err != nil || b == nil {
		return clusterID{}, false, err
	}
	if id, err = decodeClusterID(b[:min(len(b), clusterIDSize)]); err != nil || len(b) != clusterIDSize+8 {
		return id, false, err
	}
	since := time.Duration(h.clock() - int64(be.Uint64(b[clusterIDSize:])))
	return id, since >= 0 && since < recoverWithin, nil
}

func (h *dataDir) endRecovery() error { return h.remove(selfBucket, recoverKey) }

// peers returns the addresses of other nodes, by ID, as they were last known.
func (h *dataDir) peers() (map[string]string, error) {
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

func (h *dataDir) setPeers(peers map[string]string) error {
	var b strings.Builder
	for _, id := range slices.Sorted(maps.Keys(peers)) {
		fmt.Fprintln(&b, id, peers[id])
	}
	return h.put(selfBucket, peersKey, []byte(b.String()))
}

// caller returns the node, if any, whose call made this one abandon a cluster that it had
// founded.
func (h *dataDir) caller() ([]caller, error) {
	b, err := h.get(selfBucket, callerKey)
	if err != nil || len(b) < clusterIDSize {
		return nil, err
	}
	id, err := decodeClusterID(b[:clusterIDSize])
	return []caller{{string(b[clusterIDSize:]), id}}, err
}

func (h *dataDir) setCaller(c caller) error {
	return h.put(selfBucket, callerKey, append(c.cluster.append(nil), c.addr...))
}

// hasFounded reports whether this node has begun the cluster id.
func (h *dataDir) hasFounded(id clusterID) (bool, error) {
	b, err := h.get(selfBucket, foundedKey)
	return id.known() && bytes.Equal(b, id.append(nil)), err
}
