package store

import (
	"fmt"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
)

const (
	// probeEvery is how often the store tests its disk, even when it is idle.
	probeEvery = 5 * time.Second

	// diskTimeout is how long the disk may hang. Every write to a copy on this disk hangs
	// as long.
	diskTimeout = 15 * time.Second
)

// Health returns an error if the cluster should go on without this store: its journal has
// failed, a disk hangs, no disk works, or its directory is gone.
func (d *Disks) Health() error {
	if err := d.journal.Err(); err != nil {
		return err
	}
	if stalled := d.stalled(); stalled >= diskTimeout {
		return fmt.Errorf("%w: the disk has not answered for %v", sheep.ErrIO, stalled.Round(time.Second))
	}
	if d.removed.Load() {
		return fmt.Errorf("%w: the directory of the store was removed", sheep.ErrIO)
	}
	return nil
}

// stalled returns how long the journal or the probe has been waiting for the disk.
func (d *Disks) stalled() time.Duration {
	stalled := d.journal.Stalled()
	if began := d.lookup.Load(); began != nil {
		stalled = max(stalled, time.Since(*began))
	}
	return stalled
}

// probe looks for the store directory, and writes to every disk and to the journal.
func (d *Disks) probe() {
	d.lookup.Store(new(time.Now()))
	if there, err := d.fs.Exists(d.vitalName()); err == nil && !there {
		d.removed.Store(true)
	}
	if d.journal.Err() == nil {
		_ = d.orFail(d.advanceMarkers()) // Health reports it
	}
	d.lookup.Store(nil)
	if seq, err := d.journal.Append(&journal.Record{Kind: journal.Intents}); err == nil { // an empty list
		d.journal.Notify(seq, func(error) {})
	}
}

// vitalName returns a name in the store directory without which the store cannot go on.
func (d *Disks) vitalName() string {
	if d.several.Load() {
		return catalogFile
	}
	return objectDir
}
