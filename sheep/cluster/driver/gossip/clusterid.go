package gossip

import (
	"cmp"
	"fmt"
	"math"

	"sheepdog/sheep"
)

// A clusterID names a cluster and one timeline of its history. Nodes of one cluster share
// the UUID. Nodes of one Raft group also share the timeline. The zero value means no
// cluster.
//
//	offset  size  field
//	     0    16  UUID, drawn at random when the cluster began
//	    16     4  how often recovery was forced without a majority
//	    20     4  drawn at random then: two parts of a cluster may both be forced
type clusterID struct {
	uuid   [16]byte
	forced uint32
	random uint32
}

const clusterIDSize = 24

func (id clusterID) append(b []byte) []byte {
	b = le.AppendUint32(append(b, id.uuid[:]...), id.forced)
	return le.AppendUint32(b, id.random)
}

func decodeClusterID(b []byte) (clusterID, error) {
	if len(b) != clusterIDSize {
		return clusterID{}, fmt.Errorf("%w: cluster ID of %d bytes", errBadCommand, len(b))
	}
	return clusterID{[16]byte(b), le.Uint32(b[16:]), le.Uint32(b[20:])}, nil
}

// known reports whether id is that of any cluster.
func (id clusterID) known() bool { return id.uuid != [16]byte{} }

// maxMissed bounds how many forced recoveries a node may have missed. A larger gap counts
// as forged.
const maxMissed = 1000

// follows reports whether id is a plausible successor of the timeline other. A node still
// needs proof before it switches; see followNewest.
func (id clusterID) follows(other clusterID) bool {
	return id.supersedes(other) && id.forced-other.forced <= maxMissed
}

// supersedes reports whether the timeline id is newer than other, of one cluster.
func (id clusterID) supersedes(other clusterID) bool {
	return id.uuid == other.uuid && cmp.Or(cmp.Compare(id.forced, other.forced), cmp.Compare(id.random, other.random)) > 0
}

// next returns a new timeline that supersedes id. It fails instead of wrapping around,
// because a wrapped counter would lose to every other timeline.
func (id clusterID) next() (clusterID, error) {
	if id.forced == math.MaxUint32 {
		return clusterID{}, fmt.Errorf("%w: recovery was forced %d times", sheep.ErrInvalid, id.forced)
	}
	id.forced++
	id.random = uint32(randomNumber())
	return id, nil
}

func (id clusterID) String() string { return fmt.Sprintf("%x.%d", id.uuid[:4], id.forced) }
