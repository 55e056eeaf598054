package store

import (
	"context"
	"errors"
	"fmt"
	"path"

	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store/journal"
)

// Format removes all objects, epochs and intents, and gives the store a new configuration.
// If it is interrupted the store counts as unformatted. It waits for running calls, and
// empties the trash too.
func (s *Store) Format(cfg proto.StoreConfig) error {
	s.changing.Lock()
	defer s.changing.Unlock()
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
	if err := s.wipe(cfg.Store); err != nil {
		return err
	}
	if err := emptyDir(s.fs, epochDir); err != nil {
		return err
	}
	s.inherited.Store(0)
	if err := s.removeFiles(completeFile, scrubFile, limitsFile, attachmentsFile, inheritedFile); err != nil {
		return err
	}
	s.latest, s.state = 0, copyState{}
	return s.setConfig(cfg)
}

// wipe voids all records, removes all objects, and changes to layout. The caller holds the
// gate for writing.
func (d *Disks) wipe(layout string) error {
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
	d.catalog.Clear()
	if err := d.syncCatalog(); err != nil {
		return err
	}
	for _, st := range d.staging.all() {
		d.staging.drop(st)
	}
	d.spills.mu.Lock() // waits for a checkpoint that writes a spill file
	defer d.spills.mu.Unlock()
	d.spills.files = nil
	d.trash.forget()
	d.coded.forget()
	if err := errors.Join(d.setLayout(layout), emptyDir(d.fs, spillDir), emptyDir(d.fs, missedDir)); err != nil {
		return err
	}
	for _, k := range d.working() {
		if err := d.giveUp(k, d.wipeDisk(k)); err != nil {
			return err
		}
	}
	return d.removeFiles(badFile, missedFile, intentsFile, removedFile, vdisFile)
}

// wipeDisk removes the objects of both layouts, and makes the directories of the present
// one. It leaves other files alone, because a disk may be any directory.
func (d *Disks) wipeDisk(k *disk) error {
	err := removeMatching(k.fs, k.root, beginsWithID)
	for _, dir := range k.objectDirs(true) {
		if there, _ := k.fs.Exists(dir); there {
			err = errors.Join(err, removeMatching(k.fs, dir, beginsWithID))
			_ = k.fs.Remove(dir) // it stays if it has other files
		}
	}
	for _, dir := range []string{path.Join(k.root, staleDir), k.private(damagedDir)} {
		err = errors.Join(err, emptyDir(k.fs, dir))
	}
	return errors.Join(err, k.emptyTrash(), d.makeDirs(k))
}

// forget clears the bad objects, the tombstones and the intent log.
func (t *table) forget() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.removed)
	clear(t.bad)
	clear(t.missed)
	clear(t.tombstones)
	t.healed = 0
	clear(t.intents)
	clear(t.unsealed)
	clear(t.outdated)
	t.intentsFull.Store(false)
	t.intentOrder.Init()
}
