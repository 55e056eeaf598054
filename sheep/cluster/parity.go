package cluster

import (
	"context"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// MinParity returns how many parity strips a write to an erasure-coded object must reach.
// It is 1 unless an operator has set it to 0.
func (v *View) MinParity() int {
	if v.Settings.Flags&flagNoParity != 0 {
		return 0
	}
	return 1
}

// SetMinParity sets View.MinParity for all nodes. Above 1 the error is sheep.ErrInvalid.
func (c *Cluster) SetMinParity(ctx context.Context, strips uint32) error {
	if strips > 1 {
		return fmt.Errorf("%w: a minimum parity of %d strips", sheep.ErrInvalid, strips)
	}
	return c.command(ctx, "set the minimum parity", minParityMsg{none: strips == 0})
}

// minParityMsg allows or forbids writes without parity. It moves no object, so it begins
// no epoch.
type minParityMsg struct{ none bool }

func (minParityMsg) kind() messageKind        { return kindMinParity }
func (m minParityMsg) append(b []byte) []byte { return codec.AppendBool(b, m.none) }

func (m minParityMsg) apply(s *state, _ *member, _ *Entry, fx *effects) error {
	if err := s.serving(); err != nil {
		return err
	}
	s.settings.Flags &^= flagNoParity
	if m.none {
		s.settings.Flags |= flagNoParity
	}
	fx.view = true
	return nil
}
