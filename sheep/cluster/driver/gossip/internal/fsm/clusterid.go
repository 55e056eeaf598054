package fsm

import (
	"cmp"
	"fmt"
	"math"

	"sheepdog/sheep"
)

// A ClusterID names a cluster and one timeline of its history. Nodes of one cluster share
// the UUID. Nodes of one Raft group also share the timeline. The zero value means no
// cluster.
//
//	offset  size  field
//	     0    16  UUID, drawn at random when the cluster began
//	    16     4  how often recovery was forced without a majority
//	    20     4  drawn at random then: two parts of a cluster may both be forced
type ClusterID struct {
	UUID   [16]byte
	Forced uint32
	random uint32
}

// ClusterIDSize is the length of an encoded ClusterID, in bytes.
const ClusterIDSize = 24

// FirstTimeline returns the ID of a new cluster.
func FirstTimeline(uuid [16]byte) ClusterID { return ClusterID{UUID: uuid} }

// Append appends id to b.
func (id ClusterID) Append(b []byte) []byte {
	b = le.AppendUint32(append(b, id.UUID[:]...), id.Forced)
	return le.AppendUint32(b, id.random)
}

// DecodeClusterID is the inverse of ClusterID.Append.
func DecodeClusterID(b []byte) (ClusterID, error) {
	if len(b) != ClusterIDSize {
		return ClusterID{}, fmt.Errorf("%w: cluster ID of %d bytes", ErrBadCommand, len(b))
	}
	return ClusterID{[16]byte(b), le.Uint32(b[16:]), le.Uint32(b[20:])}, nil
}

// Known reports whether id is that of any cluster.
func (id ClusterID) Known() bool { return id.UUID != [16]byte{} }

// maxMissed bounds how many forced recoveries a node may have missed. A larger gap counts
// as forged.
const maxMissed = 1000

// Follows reports whether id is a plausible successor of the timeline other. A node still
// needs proof before it switches; see followNewest.
func (id ClusterID) Follows(other ClusterID) bool {
	return id.Supersedes(other) && id.Forced-other.Forced <= maxMissed
}

// Supersedes reports whether the timeline id is newer than other, of one cluster.
func (id ClusterID) Supersedes(other ClusterID) bool {
	return id.UUID == other.UUID && cmp.Or(cmp.Compare(id.Forced, other.Forced), cmp.Compare(id.random, other.random)) > 0
}

// Next returns a new timeline that supersedes id. It fails instead of wrapping around,
// because a wrapped counter would lose to every other timeline.
func (id ClusterID) Next(random uint32) (ClusterID, error) {
	if id.Forced == math.MaxUint32 {
		return ClusterID{}, fmt.Errorf("%w: recovery was forced %d times", sheep.ErrInvalid, id.Forced)
	}
	id.Forced++
	id.random = random
	return id, nil
}

func (id ClusterID) String() string { return fmt.Sprintf("%x.%d", id.UUID[:4], id.Forced) }
