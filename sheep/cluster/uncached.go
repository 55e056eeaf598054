package cluster

import (
	"context"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// Cacheable reports whether object caches may serve a VDI.
func (v *View) Cacheable(vid sheep.VDIID) bool { return !vdiSet(v.Uncached).has(vid) }

// setCachingMsg switches the caching of a VDI and its snapshots on or off.
type setCachingMsg struct {
	vid sheep.VDIID
	on  bool
}

func (setCachingMsg) kind() messageKind        { return kindSetCaching }
func (m setCachingMsg) append(b []byte) []byte { return codec.AppendBool(appendVID(b, m.vid), m.on) }

func (m setCachingMsg) apply(s *state, _ *member, _ *Entry, fx *effects) error {
	if err := s.serving(); err != nil {
		return err
	}
	st := s.vdis.all[m.vid]
	if st == nil || st.vdi.Deleted {
		return sheep.ErrNoVDI
	}
	for _, vid := range s.vdis.named[st.vdi.Name] {
		s.uncached.set(vid, !m.on && !s.vdis.all[vid].vdi.Deleted)
	}
	fx.view = true
	return nil
}

// SetCaching lets the object caches of all nodes serve a VDI, or forbids it. The setting
// covers the VDI's snapshots and the heads that follow it.
func (c *Cluster) SetCaching(ctx context.Context, vid sheep.VDIID, on bool) error {
	return c.command(ctx, fmt.Sprintf("switch the caching of VDI %v", vid), setCachingMsg{vid, on})
}
