package plans

import (
	"encoding/binary"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
	"sheepdog/sheep/rpc/proto"
)

// Another node may have to finish a plan, and has only the log and the objects for that.
// So a payload carries all that the proposer alone knows, such as its time and its
// address.

// The kinds of plans. The cluster log stores these numbers: never renumber.
const (
	planNew     uint8 = 1
	planDelete  uint8 = 2
	planAttr    uint8 = 3
	planLookup  uint8 = 4
	planReclaim uint8 = 5

	planSnapshot uint8 = 40
	planInsert   uint8 = 41 // with the payload of planSnapshot
	planRenumber uint8 = 42

	planCreate uint8 = 50 // these four have the payload orderPlan
	planGroup  uint8 = 51
	planLabel  uint8 = 52
	planRename uint8 = 53
)

// maxName bounds a name or a tag, in bytes.
const maxName = proto.LabelSize - 1

// planVersion is the first byte of every payload and result.
const planVersion = 1

// newPlan is the payload of planNew.
//
//	u8 version · u64 creation time · u64 size · u32 base · u8 copies, copy policy,
//	store policy, block size shift, snapshot · text name
type newPlan struct {
	Name        string
	Size        uint64 // in bytes
	Base        sheep.VDIID
	Copies      uint8 // 0: the cluster's default, copy policy included
	CopyPolicy  uint8
	StorePolicy uint8
	BlockShift  uint8 // 0: the cluster's default
	Snapshot    bool
	Time        uint64 // as inodes have it; also tells this plan from others

	// planSnapshot and planCreate set these; they are not encoded.
	freezesBase bool         // Base is a head that another builder makes a snapshot
	ofHead      bool         // Base is the head
	publishes   bool         // the cluster itself gives a protected volume the content of Base
	tag         *string      // of the snapshot; nil leaves that of the inode
	policy      sheep.Policy // if not zero, replaces the redundancy of Base
	class       *sheep.Class // if not nil, replaces that of Base
}

func (p newPlan) encode() []byte {
	le := binary.LittleEndian
	b := le.AppendUint64([]byte{planVersion}, p.Time)
	b = le.AppendUint64(b, p.Size)
	b = le.AppendUint32(b, uint32(p.Base))
	b = append(b, p.Copies, p.CopyPolicy, p.StorePolicy, p.BlockShift, flag(p.Snapshot))
	return appendText(b, p.Name)
}

func decodeNewPlan(b []byte) (newPlan, error) {
	d := newDecoder(b)
	var p newPlan
	p.Time, p.Size, p.Base = d.U64(), d.U64(), sheep.VDIID(d.U32())
	p.Copies, p.CopyPolicy, p.StorePolicy, p.BlockShift = d.U8(), d.U8(), d.U8(), d.U8()
	p.Snapshot, p.Name = d.Bool(), d.Text()
	return p, d.end("new VDI")
}

// deletePlan is the payload of planDelete, and of planLookup.
//
//	u8 version · text name, tag · u32 snapshot id · text address of the gateway
//	that asks
type deletePlan struct {
	query
	Requester string
}

func (p deletePlan) encode() []byte {
	b := appendText([]byte{planVersion}, p.Name)
	b = appendText(b, p.Tag)
	b = binary.LittleEndian.AppendUint32(b, p.SnapID)
	return appendText(b, p.Requester)
}

func decodeDeletePlan(b []byte) (deletePlan, error) {
	d := newDecoder(b)
	p := deletePlan{query: query{Name: d.Text(), Tag: d.Text(), SnapID: d.U32()}, Requester: d.Text()}
	return p, d.end("delete VDI")
}

// attrPlan is the payload of planAttr.
//
//	u8 version, action · the header of the attribute · its value
type attrPlan struct {
	action attrAction
	attr   proto.Attr
	retry  bool // of the task, not in the payload
}

func (p attrPlan) encode() []byte {
	return append(p.attr.AttrHeader.Append([]byte{planVersion, byte(p.action)}), p.attr.Value...)
}

func decodeAttrPlan(b []byte) (attrPlan, error) {
	d := newDecoder(b)
	p := attrPlan{action: attrAction(d.U8())}
	h, err := proto.DecodeAttrHeader(d.Take(proto.AttrHeaderSize))
	d.FailIf(err != nil || p.action > attrDelete)
	p.attr = proto.Attr{AttrHeader: h, Value: d.Take(int(h.ValueLen))}
	return p, d.end("attribute")
}

// A planResult is the result of every plan: the VDI, and what answers show of it. Of a
// plan for an attribute VDI is the hash of the name. Of planReclaim Attr is the index of the
// data object at which the next batch begins, or 0 after the last one.
//
//	u8 version · u32 VDI, attribute · u8 copies, block size shift
type planResult struct {
	VDI        sheep.VDIID
	Attr       uint32
	Copies     uint8
	BlockShift uint8
}

func (m planResult) encode() []byte {
	le := binary.LittleEndian
	b := le.AppendUint32([]byte{planVersion}, uint32(m.VDI))
	b = le.AppendUint32(b, m.Attr)
	return append(b, m.Copies, m.BlockShift)
}

func decodeResult(b []byte) (planResult, error) {
	d := newDecoder(b)
	m := planResult{VDI: sheep.VDIID(d.U32()), Attr: d.U32(), Copies: d.U8(), BlockShift: d.U8()}
	return m, d.end("result")
}

// appendText appends a text of at most 64 KiB - 1 after its length.
func appendText(b []byte, s string) []byte {
	return append(binary.LittleEndian.AppendUint16(b, uint16(len(s))), s...)
}

func flag(on bool) byte {
	if on {
		return 1
	}
	return 0
}

// A decoder reads the payload of a plan.
type decoder struct{ *codec.Decoder }

// newDecoder returns a decoder of b that has checked the version.
func newDecoder(b []byte) decoder {
	d := codec.NewDecoder(b)
	d.FailIf(d.U8() != planVersion)
	return decoder{d}
}

func (d decoder) end(what string) error {
	if d.End() != nil {
		return fmt.Errorf("%w: payload of plan %q", sheep.ErrInvalid, what)
	}
	return nil
}
