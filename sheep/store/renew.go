package store

import (
	"encoding/binary"
	"errors"
	"fmt"

	"sheepdog/sheep"
)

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
		return fmt.Errorf("%s is damaged (%w): %s", inheritedFile, err, startAfresh)
	}
	if b != nil {
		r.inherited.Store(binary.LittleEndian.Uint32(b))
	}
	return nil
}

// Changes returns a number that grows whenever a change of an object becomes durable.
func (d *Disks) Changes() uint64 { return d.journal.Durable() + d.objectSyncs.Load() }
