package proto

import (
	"encoding/binary"
	"fmt"

	"sheepdog/sheep"
)

// A StripVerb says what a PEER_STRIP request asks for. Package strips has the protocol.
type StripVerb uint8

// The verbs, as peers have seen them: never renumber.
const (
	StripRead        StripVerb = 1  // read the strip of Term as of Version
	StripStage       StripVerb = 2  // log Write as Version
	StripCreate      StripVerb = 3  // make an unconfirmed strip that holds Write
	StripConfirm     StripVerb = 4  // apply the writes up to Version
	StripSync        StripVerb = 5  // make all staged writes durable
	StripApply       StripVerb = 6  // data: stable versions; apply these writes
	StripVoid        StripVerb = 7  // record that a removal has begun
	StripQuery       StripVerb = 8  // promise Term; reply: StripState
	StripRebuild     StripVerb = 9  // data: StripMap; compute strip Index from the others; Write.Allocate reserves its space
	StripOutdate     StripVerb = 10 // queue the strip for recovery
	StripDrop        StripVerb = 11 // remove the strip of an object that does not exist
	StripDiscard     StripVerb = 12 // remove a strip that the object does not need
	StripOpen        StripVerb = 13 // to the primary; reply: StripMap
	StripQueryTrash  StripVerb = 14 // reply: StripState of the strip in the trash Ref.Trash
	StripReadTrashed StripVerb = 15 // read that strip
	StripChanges     StripVerb = 16 // reply: the delta.Chunks that were written after Version, 8 bytes; feature level 3
)

// A StripPurpose says why a node opens an erasure-coded object.
type StripPurpose uint8

// The purposes, as peers have seen them: never renumber.
const (
	ForRead   StripPurpose = 1 // move no data
	ForWrite  StripPurpose = 2 // give every holder a strip, and begin a term
	ForCreate StripPurpose = 3 // as ForWrite; an unreadable object counts as absent
	ForRemove StripPurpose = 4 // find the strips, even if they are too few
	ForHeal   StripPurpose = 5 // give a strip to the holder at position Index of the ring
	ForCheck  StripPurpose = 6 // verify the parity, and give every holder a correct strip
)

// StripPrefixSize is the number of bytes before the data of a PEER_STRIP request.
const StripPrefixSize = 42

// The verb is in PeerBody.Bits, because the server needs it before it reads the payload.
const (
	verbShift          = 12  // the place of its low four bits
	verbHigh  PeerBits = 256 // its fifth bit
)

func (v StripVerb) bits() PeerBits { return PeerBits(v)<<verbShift | PeerBits(v>>4&1)*verbHigh }

func verbOf(b PeerBits) StripVerb { return StripVerb(b>>verbShift | b&verbHigh/verbHigh<<4) }

// A StripRequest is a PEER_STRIP request. Its header has a PeerBody, and its payload
// begins with this prefix:
//
//	offset  size  field
//	     0     1  purpose
//	     1     1  index
//	     2    16  term, as a version with sequence number 0
//	    18    16  version
//	    34     8  trash
type StripRequest struct {
	Verb    StripVerb
	Purpose StripPurpose // of an open, and of the primary's requests for it; else 0
	Ref     sheep.Ref    // of the whole object
	Index   uint8        // of the strip
	Term    sheep.Term   // that the receiver must have promised; of a read, the strip's own
	Version sheep.StripVersion
	Write   sheep.Write // offsets are those of the strip; a read uses Off alone
	Sparse  bool        // see PeerSparse
}

// StripVerbOf returns the verb of a PEER_STRIP request, and the most bytes of its reply.
func StripVerbOf(h *Header) (verb StripVerb, room int) {
	b := DecodePeerBody(h.Body)
	if b.Bits&PeerZero == 0 {
		room = int(b.Len)
	}
	return verbOf(b.Bits), room
}

// Header returns the header of r. The sender accepts a reply of room bytes.
func (r *StripRequest) Header(room int) Header {
	b := PeerBodyOf(r.Ref)
	b.Off, b.Len = r.Write.Off, uint32(room)
	b.Bits |= r.Verb.bits()
	if r.Sparse {
		b.Bits |= PeerSparse
	}
	if r.Write.Durable {
		b.Bits |= PeerDurable
	}
	if r.Write.Allocate {
		b.Bits |= PeerAllocate
	}
	if r.Write.Zero != 0 {
		b.Bits, b.Len = b.Bits|PeerZero, r.Write.Zero
	}
	return Header{Version: PeerVersion, Op: OpPeerStrip, Flags: FlagWrite, Epoch: r.Ref.Epoch, Body: b.Body()}
}

// AppendPrefix appends the StripPrefixSize bytes that precede r.Write.Data.
func (r *StripRequest) AppendPrefix(b []byte) []byte {
	b = append(b, byte(r.Purpose), r.Index)
	b = r.Version.Append(r.Term.At(0).Append(b))
	return binary.LittleEndian.AppendUint64(b, uint64(r.Ref.Trash))
}

// DecodeStripRequest decodes a request. Write.Data is part of payload. The object of a
// decoded request has an erasure code and whole stripes, and Index is one of its strips.
func DecodeStripRequest(h *Header, payload []byte) (StripRequest, error) {
	b := DecodePeerBody(h.Body)
	ref, err := b.Ref(h.Epoch)
	switch {
	case err != nil:
		return StripRequest{}, err
	case len(payload) < StripPrefixSize || h.Epoch == 0 || !ref.Policy.Erasure(),
		ref.Size == 0 || ref.Size%sheep.StripeSize != 0 || int(payload[1]) >= ref.Policy.Width():
		return StripRequest{}, fmt.Errorf("%w: request for a strip of object %v", ErrMalformed, b.ID)
	}
	ref.Trash = sheep.FamilyID(binary.LittleEndian.Uint64(payload[34:]))
	r := StripRequest{
		Verb: verbOf(b.Bits), Purpose: StripPurpose(payload[0]), Ref: ref, Index: payload[1],
		Term: versionAt(payload[2:]).Term, Version: versionAt(payload[18:]), Sparse: b.Bits&PeerSparse != 0,
		Write: sheep.Write{Off: b.Off, Data: payload[StripPrefixSize:], Durable: b.Bits&PeerDurable != 0, Allocate: b.Bits&PeerAllocate != 0},
	}
	if b.Bits&PeerZero != 0 {
		r.Write.Zero = b.Len
	}
	return r, nil
}

func versionAt(b []byte) sheep.StripVersion {
	return sheep.DecodeStripVersion([sheep.StripVersionSize]byte(b))
}
