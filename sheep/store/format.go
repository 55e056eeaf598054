package store

import (
	"context"
	"fmt"

	"sheepdog/sheep/proto"
	"sheepdog/sheep/store/journal"
)

// Format removes all objects, epochs and intents, and gives the store a new configuration.
// If it is interrupted the store counts as unformatted. It waits for running calls, and
// empties the trash too.
func (s *Store) Format(cfg proto.StoreConfig) error {
	s.gate.Lock()
	defer s.gate.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.format(cfg); err != nil {
		return fmt.Errorf("format: %w", err)
	}
	return nil
}

func (s *Store) format(cfg proto.StoreConfig) error {
	// This order is safe in a crash: mark the store unformatted, void the records, remove
	// the files.
	if err := s.setConfig(proto.StoreConfig{Space: s.config.Space}); err != nil {
		return err
	}
	if err := s.wipe(); err != nil {
		return err
	}
	if err := s.empty(epochDir); err != nil {
		return err
	}
	if err := s.removeFiles(completeFile, scrubFile, limitsFile); err != nil {
		return err
	}
	s.latest, s.state = 0, copyState{}
	return s.setConfig(cfg)
}

// wipe voids all records and removes all objects. The caller holds the gate for writing.
func (d *Disks) wipe() error {
	seq, err := d.journal.Append(&journal.Record{Kind: journal.Void})
	if err == nil {
		err = d.journal.Wait(context.Background(), seq)
	}
	if err == nil {
		err = d.table.closeAll()
	}
	if err != nil {
		return err
	}
	d.table.forget()
	d.parts.reset()
	for _, st := range d.staging.all() {
		d.staging.drop(st)
	}
	d.spills.mu.Lock() // waits for a checkpoint that writes a spill file
	defer d.spills.mu.Unlock()
	d.spills.files = nil
	d.trash.forget()
	d.listing.forget()
	for _, dir := range []string{objectDir, staleDir, damagedDir, trashDir, spillDir} {
		if err := d.empty(dir); err != nil {
			return err
		}
	}
	return d.removeFiles(badFile, intentsFile, removedFile, namesFile)
}

// forget clears the bad objects, the tombstones and the intent log.
func (t *table) forget() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.removed)
	clear(t.bad)
	clear(t.tombstones)
	t.healed = 0
	clear(t.intents)
	clear(t.unsealed)
	t.intentsFull.Store(false)
	t.intentOrder.Init()
}
