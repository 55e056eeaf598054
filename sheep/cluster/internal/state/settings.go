package state

import (
	"fmt"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// The cluster flags, as the wire and stores have them: never renumber.
const (
	FlagStrict    uint16 = 0x01 // refuse writes with fewer zones than copies
	flagDiskMode  uint16 = 0x02 // vnodes per disk; not supported
	FlagAutoVNode uint16 = 0x04 // weights follow the nodes' space
	FlagLocks     uint16 = 0x08 // LOCK_VDI locks
	FlagRecycle   uint16 = 0x10 // numbers of deleted VDIs are used again
	flagAvoidFull uint16 = 0x20 // no recovery that would fill disks

	flagNoParity uint16 = 0x100 // ours: see View.MinParity
)

// Settings are the parameters that a cluster gets at its format.
type Settings struct {
	Ctime      uint64 // creation stamp: seconds<<32 | nanoseconds; 0 if never formatted
	Copies     uint8
	CopyPolicy uint8
	BlockShift uint8
	Flags      uint16
	Store      string // name of the store's layout, at most 15 bytes
}

// Policy returns the cluster's default redundancy: one copy before the format.
func (s Settings) Policy() sheep.Policy {
	p, err := sheep.PolicyFromWire(s.Copies, s.CopyPolicy)
	if err != nil {
		return sheep.Replicated(1)
	}
	return p
}

// valid returns an error if no cluster may have the settings.
func (s Settings) valid() error {
	if _, err := sheep.PolicyFromWire(s.Copies, s.CopyPolicy); err != nil {
		return err
	}
	if s.BlockShift < sheep.MinBlockShift || s.BlockShift > sheep.MaxBlockShift {
		return fmt.Errorf("%w: block size shift %d", sheep.ErrInvalid, s.BlockShift)
	}
	if s.Ctime == 0 || s.Store == "" || len(s.Store) > 15 || strings.ContainsRune(s.Store, 0) {
		return fmt.Errorf("%w: created %d, store %q", sheep.ErrInvalid, s.Ctime, s.Store)
	}
	if s.Flags&flagDiskMode != 0 {
		return fmt.Errorf("%w: vnodes per disk", sheep.ErrNotSupported)
	}
	return nil
}

// fits reports whether the settings admit a node with fixed, or automatic, vnodes. A
// gateway has none, and fits every cluster.
func (s Settings) fits(n sheep.Node, fixed bool) bool {
	return n.VNodes == 0 || fixed == (s.Flags&FlagAutoVNode == 0)
}

func strategyMismatch(n sheep.Node, s Settings) string {
	if s.Flags&FlagAutoVNode != 0 {
		return fmt.Sprintf("%v has a given number of vnodes, the cluster has automatic weights", n)
	}
	return fmt.Sprintf("%v has automatic weight, the cluster has given numbers of vnodes", n)
}

func (s Settings) created() string {
	return time.Unix(int64(s.Ctime>>32), int64(uint32(s.Ctime))).UTC().Format(time.DateTime)
}

// AlterClusterMsg changes the default number of copies of new VDIs.
type AlterClusterMsg struct{ Copies uint8 }

func (AlterClusterMsg) kind() messageKind { return kindAlterCluster }

func (m AlterClusterMsg) append(b []byte) []byte { return append(b, m.Copies) }

func (m AlterClusterMsg) apply(s *state, _ *member, _ *Entry, fx *Effects) error {
	if err := s.serving(); err != nil {
		return err
	}
	if m.Copies == 0 || m.Copies > sheep.MaxCopies || s.settings.CopyPolicy != 0 {
		return fmt.Errorf("%w: %d copies", sheep.ErrInvalid, m.Copies)
	}
	s.settings.Copies = m.Copies
	fx.View = true
	return nil
}

// SetLocksMsg switches locking on or off. Existing locks stay in the table, so they
// protect their holders again when locking is back on.
type SetLocksMsg struct{ On bool }

func (SetLocksMsg) kind() messageKind { return kindSetLocks }

func (m SetLocksMsg) append(b []byte) []byte { return codec.AppendBool(b, m.On) }

func (m SetLocksMsg) apply(s *state, _ *member, _ *Entry, fx *Effects) error {
	if err := s.serving(); err != nil {
		return err
	}
	if !m.On {
		for _, st := range s.vdis.all {
			st.tenure.Since = 0 // without locks anybody may write
		}
	}
	s.settings.Flags &^= FlagLocks
	if m.On {
		s.settings.Flags |= FlagLocks
	}
	fx.View = true
	return nil
}

// MinParity returns how many parity strips a write to an erasure-coded object must reach.
// It is 1 unless an operator has set it to 0.
func (v *View) MinParity() int {
	if v.Settings.Flags&flagNoParity != 0 {
		return 0
	}
	return 1
}

// MinParityMsg allows or forbids writes without parity. It moves no object, so it begins
// no epoch.
type MinParityMsg struct{ None bool }

func (MinParityMsg) kind() messageKind        { return kindMinParity }
func (m MinParityMsg) append(b []byte) []byte { return codec.AppendBool(b, m.None) }

func (m MinParityMsg) apply(s *state, _ *member, _ *Entry, fx *Effects) error {
	if err := s.serving(); err != nil {
		return err
	}
	s.settings.Flags &^= flagNoParity
	if m.None {
		s.settings.Flags |= flagNoParity
	}
	fx.View = true
	return nil
}
