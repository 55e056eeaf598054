package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store/journal"
)

// openVersion is the version of the format that the config file carries while
// the store is open and after a crash. C refuses it.
const openVersion = 0x0106

// Records are what a node stores once, however many disks it has: its configuration,
// identity, epochs and journal. All methods may be called concurrently.
type Records struct {
	*volume
	journal *journal.Journal // set once

	inherited atomic.Uint32 // see Inherited

	mu     sync.Mutex // serialises changes of the files, and guards the following
	config proto.StoreConfig
	latest sheep.Epoch
	state  copyState
}

// openConfig reads the config file, or makes that of a new store, and returns
// the version that it carried.
func (r *Records) openConfig() (version uint16, err error) {
	b, err := readFile(r.fs, configFile, 1<<10)
	if errors.Is(err, os.ErrNotExist) {
		_, free, err := r.fs.Space()
		if err != nil {
			return 0, err
		}
		r.config = proto.StoreConfig{Version: proto.StoreVersion, Space: free}
		return proto.StoreVersion, r.saveConfig(r.config, proto.StoreVersion)
	}
	if err != nil {
		return 0, err
	}
	c, err := proto.DecodeStoreConfig(b)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", configFile, err)
	}
	version = c.Version
	switch version {
	case proto.StoreVersion:
	case openVersion:
		if names, err := r.fs.List(journalDir); err != nil || len(names) == 0 {
			return 0, errors.Join(errors.New("the store was not closed clean and its journal is missing"), err)
		}
	default:
		return 0, fmt.Errorf("the store has version %d of the format, only %d is supported", version, proto.StoreVersion)
	}
	c.Version = proto.StoreVersion
	r.config = c
	return version, nil
}

// saveConfig replaces the config file. The caller holds mu or is Open.
func (r *Records) saveConfig(c proto.StoreConfig, version uint16) error {
	c.Version = version
	return r.replaceFile(configFile, c.Append(nil))
}

// Config returns the content of the config file, with the version that C
// accepts.
func (r *Records) Config() proto.StoreConfig {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.config
}

// SetConfig replaces the config file durably. The version in c is ignored.
func (r *Records) SetConfig(c proto.StoreConfig) error {
	if err := r.enter(); err != nil {
		return err
	}
	defer r.leave()
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.setConfig(c)
}

// setConfig is SetConfig for callers that hold mu.
func (r *Records) setConfig(c proto.StoreConfig) error {
	if err := r.saveConfig(c, openVersion); err != nil {
		return fmt.Errorf("set config: %w", err)
	}
	c.Version = proto.StoreVersion
	r.config = c
	return nil
}

// epochPath returns the file that records the members of an epoch.
func epochPath(e sheep.Epoch) string { return fmt.Sprintf("%s/%08d", epochDir, uint32(e)) }

// openEpochs finds the latest epoch.
func (r *Records) openEpochs() error {
	names, err := r.fs.List(epochDir)
	if err != nil {
		return err
	}
	for _, name := range names {
		n, err := strconv.ParseUint(name, 10, 32)
		if err != nil || epochPath(sheep.Epoch(n)) != path.Join(epochDir, name) {
			continue
		}
		r.latest = max(r.latest, sheep.Epoch(n))
	}
	return nil
}

// LatestEpoch returns the newest epoch that was logged, 0 if none was.
func (r *Records) LatestEpoch() sheep.Epoch {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.latest
}

// Epoch returns the members of an epoch and when it began. The error matches
// os.ErrNotExist if it was not logged.
func (r *Records) Epoch(e sheep.Epoch) ([]sheep.Node, time.Time, error) {
	b, err := readFile(r.fs, epochPath(e), 8+proto.MaxNodes*proto.NodeSize)
	if err != nil {
		return nil, time.Time{}, fmt.Errorf("read epoch %d: %w", e, err)
	}
	nodes, began, err := decodeEpochFile(e, b)
	if err != nil {
		return nil, time.Time{}, fmt.Errorf("%s is damaged (%w): replace it with the same file of another node's store", epochPath(e), err)
	}
	return nodes, began, nil
}

// LogEpoch durably records the members of an epoch, in place of an earlier record. Epochs
// may come in any order and with gaps, because a node learns later of those that it has
// missed.
func (r *Records) LogEpoch(e sheep.Epoch, nodes []sheep.Node, began time.Time) error {
	if err := r.enter(); err != nil {
		return err
	}
	defer r.leave()
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.replaceFile(epochPath(e), encodeEpochFile(e, nodes, began)); err != nil {
		return fmt.Errorf("log epoch %d: %w", e, err)
	}
	r.latest = max(r.latest, e)
	return nil
}

// The layout of the file "complete". Integers are little-endian.
//
//	offset  size  field
//	     0     8  magic
//	     8     4  CRC-32C of the bytes from 12 on
//	    12     4  the last epoch for which all copies were up to date
//	    16     4  the latest epoch when this was written
//	    20     4  the last epoch for which all copies of all nodes were up to date
//	    24     4  the last epoch that was forced
const (
	completeMagic = "SHEEPCUR"
	completeSize  = 28
)

// openComplete reads the file "complete". If the epoch has changed since a clean stop, C
// has run on the store. All copies then count as up to date, as they do for C.
func (r *Records) openComplete(last lastUse) error {
	b, err := readFile(r.fs, completeFile, 1<<10)
	if errors.Is(err, os.ErrNotExist) {
		if last != usedByC || r.latest == 0 {
			return nil
		}
		r.state = copyState{complete: r.latest, healed: r.latest}
		return r.saveState(r.state)
	}
	if err != nil {
		return err
	}
	le := binary.LittleEndian
	if len(b) != completeSize || string(b[:8]) != completeMagic || le.Uint32(b[8:]) != sum(b[12:]) {
		return fmt.Errorf("%s is damaged: remove it, and all copies of this node count as out of date", completeFile)
	}
	r.state = copyState{
		complete: sheep.Epoch(le.Uint32(b[12:])),
		healed:   sheep.Epoch(le.Uint32(b[20:])),
		forced:   sheep.Epoch(le.Uint32(b[24:])),
	}
	if last != crashed && sheep.Epoch(le.Uint32(b[16:])) != r.latest {
		r.state = copyState{complete: r.latest, healed: r.latest}
		return r.saveState(r.state)
	}
	return nil
}

// A copyState is what the file "complete" says.
type copyState struct{ complete, healed, forced sheep.Epoch }

// Complete returns the last epoch in which all copies of this store were known to be up to
// date.
func (r *Records) Complete() sheep.Epoch {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state.complete
}

// SetComplete durably records that all copies of this store are up to date in epoch e. The
// caller must have made these copies durable.
func (r *Records) SetComplete(e sheep.Epoch) error {
	return r.setState(func(c *copyState) { c.complete = e })
}

// Healed returns the last epoch in which all nodes were complete, and the last epoch that
// an operator forced.
func (r *Records) Healed() (healed, forced sheep.Epoch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state.healed, r.state.forced
}

func (r *Records) setState(change func(*copyState)) error {
	if err := r.enter(); err != nil {
		return err
	}
	defer r.leave()
	r.mu.Lock()
	defer r.mu.Unlock()
	state := r.state
	change(&state)
	if err := r.saveState(state); err != nil {
		return fmt.Errorf("record which epochs are complete: %w", err)
	}
	r.state = state
	return nil
}

func (r *Records) saveState(c copyState) error {
	le := binary.LittleEndian
	b := make([]byte, 12, completeSize)
	copy(b, completeMagic)
	for _, e := range []sheep.Epoch{c.complete, r.latest, c.healed, c.forced} {
		b = le.AppendUint32(b, uint32(e))
	}
	le.PutUint32(b[8:], sum(b[12:]))
	return r.replaceFile(completeFile, b)
}

func sum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// Err returns the error that makes the store refuse all changes, or nil.
func (r *Records) Err() error { return r.journal.Err() }
