package proto

import (
	"encoding/binary"
	"hash/crc32"

	"sheepdog/sheep"
)

// ProfileOffset is where the Profile lies in an inode. Clients cannot write from here on.
const ProfileOffset = 1024

const (
	profileMark = "ShgP"
	profileHead = 82 // bytes before the labels
)

// A Profile describes a volume, and passes from each head to the next one.
//
//	offset  size  field
//	     0     4  magic
//	     4     4  CRC-32 of what follows, up to the end of the labels
//	     8     8  Order
//	    16    64  FormerNames
//	    80     2  length of Labels
//	    82  3072  Labels, padded with zeroes
type Profile struct {
	Order       uint64          // hash of the order that has created the volume, or 0
	FormerNames [16]sheep.VDIID // their hashes, the latest first; the rest is 0
	Labels      sheep.Labels
}

// Append appends the profile's 3154 bytes to b. Those of the zero Profile are zeroes.
func (p Profile) Append(b []byte) []byte {
	le, start := binary.LittleEndian, len(b)
	if p != (Profile{}) {
		body := le.AppendUint64(nil, p.Order)
		for _, hash := range p.FormerNames {
			body = le.AppendUint32(body, uint32(hash))
		}
		body = append(le.AppendUint16(body, uint16(len(p.Labels))), p.Labels...)
		b = append(le.AppendUint32(append(b, profileMark...), crc32.ChecksumIEEE(body)), body...)
	}
	return append(b, make([]byte, start+profileHead+sheep.MaxLabels-len(b))...)
}

// Profile returns the profile of the volume. It is zero if the inode has none, or a malformed one.
func (h *InodeHeader) Profile() Profile {
	le, b := binary.LittleEndian, h.at(ProfileOffset)
	end := profileHead + int(le.Uint16(b[80:]))
	if string(b[:4]) != profileMark || end > profileHead+sheep.MaxLabels || le.Uint32(b[4:]) != crc32.ChecksumIEEE(b[8:end]) {
		return Profile{}
	}
	p := Profile{Order: le.Uint64(b[8:]), Labels: sheep.Labels(b[profileHead:end])}
	for i := range p.FormerNames {
		p.FormerNames[i] = sheep.VDIID(le.Uint32(b[16+4*i:]))
	}
	if !p.Labels.Valid() {
		return Profile{}
	}
	return p
}

// SetProfile sets the profile of the volume.
func (h *InodeHeader) SetProfile(p Profile) { copy(h.at(ProfileOffset), p.Append(nil)) }

// Labels returns the labels of the volume or snapshot. A deleted one has none.
func (h *InodeHeader) Labels() sheep.Labels {
	if h.Deleted() {
		return ""
	}
	return h.Profile().Labels
}
