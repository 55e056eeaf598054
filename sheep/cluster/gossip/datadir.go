package gossip

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.etcd.io/bbolt"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/internal/boottime"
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
	callerKey  = []byte("caller")  // a clusterID and an address: that node made this one give up a cluster that it had begun
)

const dataVersion = 1

// A dataDir is what a node keeps in its store directory: its own ID, the
// addresses of its peers, and Raft's log and snapshots.
type dataDir struct {
	*logStore
	dir string
	id  string
}

// openDataDir opens the directory, and makes it first if it does not exist.
func openDataDir(dir string, room func() bool) (*dataDir, error) {
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return nil, fmt.Errorf("open the cluster's log: %w", err)
	}
	s, err := openLogStore(filepath.Join(dir, "raft.db"), room)
	if err != nil {
		return nil, fmt.Errorf("open the cluster's log: %w", err)
	}
	// The database syncs its content, but not its name. Without that name the node would
	// forget its id and its votes in a power cut.
	if err := cmp.Or(syncDir(dir), syncDir(filepath.Dir(dir))); err != nil {
		return nil, errors.Join(fmt.Errorf("open the cluster's log: %w", err), s.close())
	}
	h := &dataDir{logStore: s, dir: dir}
	if err := cmp.Or(h.identify(), h.resetIfAsked()); err != nil {
		return nil, errors.Join(fmt.Errorf("open the cluster's log: %w", err), s.close())
	}
	return h, nil
}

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

// Directories beside the log.
const (
	snapshotsDir = "snapshots" // as raft.FileSnapshotStore names it
	fetchedDir   = "fetched"   // has snapshots of a timeline that the next start follows
	asidePrefix  = "old-"      // followed by the timeline of a log that was given up
)

// maxAside is how many abandoned logs a node keeps.
const maxAside = 4

// resetIfAsked carries out a request of rejoin. It sets the old log aside, and continues
// with the fetched snapshot or an empty log. It removes the request last, so the next
// start finishes the work after a crash.
func (h *dataDir) resetIfAsked() error {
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
	if old != id { // else it crashed after that
		name := fmt.Sprintf("%s%v-%x", asidePrefix, old, asked[clusterIDSize:])
		if err := h.setAside(filepath.Join(h.dir, name)); err != nil {
			return err
		}
	}
	return cmp.Or(h.wipe(), h.setClusterID(id), h.remove(selfBucket, rejoinKey))
}

// setAside moves the log and its snapshots to the directory old, and puts the fetched
// snapshots in their place. It is idempotent.
//
// The moves are durable when it returns. Otherwise a power cut could bring the old
// snapshots back, and their voters could form a second majority in the new timeline.
func (h *dataDir) setAside(old string) error {
	kept := filepath.Join(old, "raft.db")
	if _, err := os.Stat(kept); errors.Is(err, os.ErrNotExist) {
		if err := cmp.Or(os.MkdirAll(old, 0o700), h.copyTo(kept)); err != nil {
			return err
		}
	}
	own := filepath.Join(h.dir, snapshotsDir)
	if _, err := os.Stat(filepath.Join(old, snapshotsDir)); errors.Is(err, os.ErrNotExist) {
		if err := cmp.Or(os.MkdirAll(own, 0o700), os.Rename(own, filepath.Join(old, snapshotsDir))); err != nil {
			return err
		}
	}
	err := os.Rename(filepath.Join(h.dir, fetchedDir, snapshotsDir), own)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return cmp.Or(syncDir(old), syncDir(h.dir), h.dropOldest())
}

// syncDir makes the names in a directory durable.
func syncDir(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// copyTo copies the database without the rejoin request, so an operator can go back to the
// copy.
func (h *dataDir) copyTo(path string) error {
	tmp := path + ".tmp"
	err := h.db.View(func(tx *bbolt.Tx) error { return tx.CopyFile(tmp, 0o600) })
	if err != nil {
		return err
	}
	s, err := openLogStore(tmp, h.room)
	if err != nil {
		return err
	}
	return cmp.Or(s.remove(selfBucket, rejoinKey), s.close(), os.Rename(tmp, path))
}

// dropOldest removes all but the newest maxAside abandoned logs.
func (h *dataDir) dropOldest() error {
	all, err := filepath.Glob(filepath.Join(h.dir, asidePrefix+"*"))
	if err != nil {
		return err
	}
	age := func(path string) int64 {
		if fi, err := os.Stat(path); err == nil {
			return fi.ModTime().UnixNano()
		}
		return 0
	}
	slices.SortFunc(all, func(a, b string) int { return cmp.Compare(age(b), age(a)) })
	for _, path := range all[min(len(all), maxAside):] {
		if err := os.RemoveAll(path); err != nil {
			return err
		}
	}
	return nil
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
	return h.put(selfBucket, recoverKey, be.AppendUint64(id.append(nil), uint64(boottime.Now())))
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
	since := time.Duration(boottime.Now() - int64(be.Uint64(b[clusterIDSize:])))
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
