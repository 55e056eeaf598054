package records

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// The layout of the file "identity". Integers are little-endian.
//
//	offset  size  field
//	     0     8  magic
//	     8     4  CRC-32C of the bytes from 12 on
//	    12     8  id of the store
const (
	identityMagic = "SHEEPSID"
	identitySize  = 20
)

// Identify returns the id of the store, and gives one to a new store. addr is this node's
// address in the cluster.
//
// C Sheepdog and early versions of this daemon record members by address only. If the
// latest epoch has such a record, the store takes the id of the member at addr and adds
// the ids to the record. From then on the store may change its address.
func (r *Records) Identify(addr netip.AddrPort) (sheep.StoreID, error) {
	id, err := r.identify(addr)
	if err != nil {
		return 0, fmt.Errorf("identify the store: %w", err)
	}
	return id, nil
}

func (r *Records) identify(addr netip.AddrPort) (sheep.StoreID, error) {
	known, err := r.readIdentity()
	if err != nil {
		return 0, err
	}
	var nodes []sheep.Node
	var began time.Time
	latest := r.LatestEpoch()
	if latest > 0 {
		if nodes, began, err = r.Epoch(latest); err != nil {
			return 0, err
		}
	}
	id := known
	at := slices.IndexFunc(nodes, func(n sheep.Node) bool { return n.Addr == addr })
	byAddress := at >= 0 && !slices.ContainsFunc(nodes, func(n sheep.Node) bool { return n.Store != 0 })
	if byAddress || id == 0 && at >= 0 {
		id = nodes[at].ID()
	}
	if id == 0 {
		id = randomStoreID()
	}
	if id != known { // first, because after a crash only the old record yields the id
		err = r.saveIdentity(id)
	}
	if err == nil && byAddress {
		for i, n := range nodes {
			nodes[i].Store = n.ID()
		}
		err = r.LogEpoch(latest, nodes, began)
	}
	return id, err
}

func randomStoreID() sheep.StoreID {
	var b [8]byte
	rand.Read(b[:])
	return sheep.NewStoreID(binary.LittleEndian.Uint64(b[:]))
}

// readIdentity returns the id that the store has, 0 if it has none.
func (r *Records) readIdentity() (sheep.StoreID, error) {
	b, err := vfs.ReadFile(r.dir.FS, storedir.IdentityFile, 1<<10)
	if errors.Is(err, os.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	le := binary.LittleEndian
	if len(b) != identitySize || string(b[:8]) != identityMagic || le.Uint32(b[8:]) != storedir.Sum(b[12:]) {
		return 0, fmt.Errorf("%s is damaged: remove it, and the store is the member that was at this node's address", storedir.IdentityFile)
	}
	return sheep.StoreID(le.Uint64(b[12:])), nil
}

func (r *Records) saveIdentity(id sheep.StoreID) error {
	le := binary.LittleEndian
	b := le.AppendUint64(append([]byte(identityMagic), 0, 0, 0, 0), uint64(id))
	le.PutUint32(b[8:], storedir.Sum(b[12:]))
	return r.dir.ReplaceFile(storedir.IdentityFile, b)
}

// Renew makes a store that was set back to an older state a new one, from the next Open on. The
// store keeps its objects, because some may be the last copies. But it no longer claims that
// they were ever up to date.
//
// The id changes last. After a crash the cluster finds the old store set back once more.
func (r *Records) Renew() error {
	latest := r.LatestEpoch()
	err := r.SetTable(inheritedFile, binary.LittleEndian.AppendUint32(nil, uint32(latest)))
	if err == nil {
		err = r.SetComplete(0)
	}
	if err == nil {
		err = r.saveIdentity(randomStoreID())
	}
	if err != nil {
		return fmt.Errorf("make the store a new one: %w", err)
	}
	return nil
}

// Inherited returns the latest epoch of the store at its last Renew, or 0. A copy with a write
// epoch up to that may lack writes of its own write epoch.
func (r *Records) Inherited() sheep.Epoch { return sheep.Epoch(r.inherited.Load()) }

func (r *Records) openInherited() error {
	b, err := r.Table(inheritedFile)
	if err == nil && b != nil && len(b) != 4 {
		err = errors.New("it has a wrong size")
	}
	if err != nil {
		return fmt.Errorf("%s is damaged (%w): %s", inheritedFile, err, storedir.StartAfresh)
	}
	if b != nil {
		r.inherited.Store(binary.LittleEndian.Uint32(b))
	}
	return nil
}
