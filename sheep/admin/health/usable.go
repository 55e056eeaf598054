package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/proto"
)

// Usable is the space for new data under each policy in use. The cluster's default comes first.
type Usable []Room

// A Room is how much clients can still write under one policy.
type Room struct {
	Policy sheep.Policy
	Bytes  uint64
}

// String returns one line, or an empty string if nothing is known.
func (u Usable) String() string {
	if len(u) == 0 {
		return ""
	}
	var parts []string
	for _, r := range u {
		parts = append(parts, units.Human(r.Bytes)+" "+r.With())
	}
	return "usable space: " + strings.Join(parts, ", ")
}

// With names the policy.
func (r Room) With() string {
	switch {
	case r.Policy.Erasure():
		return fmt.Sprintf("with the code %v", r.Policy)
	case r.Policy.Width() == 1:
		return "with 1 copy"
	}
	return fmt.Sprintf("with %d copies", r.Policy.Width())
}

// usable counts a node that has not answered as full.
func (l layout) usable(info proto.ClusterInfo) Usable {
	standard, err := sheep.PolicyFromWire(info.Copies, info.CopyPolicy)
	if err != nil {
		return nil
	}
	free := make(map[sheep.ZoneID]uint64)
	for _, a := range l.nodes {
		if a.node.VNodes > 0 {
			free[a.node.Zone] += a.space.Free - min(a.space.Free, a.reserve)
		}
	}
	u := Usable{RoomFor(standard, info.Flags, free)}
	for _, p := range l.policies {
		if p != standard {
			u = append(u, RoomFor(p, info.Flags, free))
		}
	}
	return u
}

// RoomFor returns the most data that fits into the free bytes of the zones. A zone holds at most
// one part of an object, so a large zone cannot make up for a full one.
func RoomFor(p sheep.Policy, flags proto.ClusterFlags, free map[sheep.ZoneID]uint64) Room {
	if !Writable(p, flags, len(free)) {
		return Room{Policy: p}
	}
	var rest uint64
	for _, n := range free {
		rest += n
	}
	parts := uint64(min(p.Width(), len(free)))
	for _, largest := range slices.Backward(slices.Sorted(maps.Values(free))) {
		if largest <= rest/parts {
			break
		}
		rest, parts = rest-largest, parts-1 // this zone holds a part of every object
	}
	return Room{p, rest / parts * uint64(p.Needed())}
}
