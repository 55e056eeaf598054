package store

import (
	"fmt"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
)

const (
	// probeEvery is how often the disk is asked though nobody changes anything.
	probeEvery = 5 * time.Second

	// diskTimeout is how long the disk may take to answer. Whoever writes to a copy in
	// the store waits with it.
	diskTimeout = 15 * time.Second
)

// Health returns nil unless the others should do without this store: it refuses changes,
// its disk hangs, or somebody has removed its directory.
func (s *Store) Health() error {
	if err := s.Err(); err != nil {
		return err
	}
	if silent := s.silent(); silent >= diskTimeout {
		return fmt.Errorf("%w: the disk has not answered for %v", sheep.ErrIO, silent.Round(time.Second))
	}
	if s.removed.Load() {
		return fmt.Errorf("%w: the directory of the store was removed", sheep.ErrIO)
	}
	return nil
}

// silent returns how long the journal or the probe has been waiting for the disk.
func (s *Store) silent() time.Duration {
	silent := s.journal.Silent()
	if began := s.lookup.Load(); began != nil {
		silent = max(silent, time.Since(*began))
	}
	return silent
}

// probeLoop looks for the directory of the objects, and has the journal ask the disk, now
// and then until the store is closed.
func (s *Store) probeLoop() {
	tick := time.NewTicker(probeEvery)
	defer tick.Stop()
	for {
		select {
		case <-s.stop:
			return
		case <-tick.C:
		}
		if s.journal.Silent() > 0 || s.enter() != nil {
			continue
		}
		s.lookup.Store(new(time.Now()))
		if there, err := s.fs.Exists(objectDir); err == nil && !there {
			s.removed.Store(true)
		}
		s.lookup.Store(nil)
		if seq, err := s.journal.Append(&journal.Record{Kind: journal.Hot}); err == nil { // which names no object
			s.journal.Notify(seq, func(error) {})
		}
		s.leave()
	}
}
