package cluster

import (
	"encoding/binary"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

var le = binary.LittleEndian

// A decoder reads the values of this package. Its methods mirror the append functions of the
// same names.
type decoder struct {
	*codec.Decoder
	version uint8 // of a state
}

func newDecoder(b []byte) *decoder { return &decoder{Decoder: codec.NewDecoder(b)} }

func appendSettings(b []byte, s Settings) []byte {
	b = le.AppendUint64(b, s.Ctime)
	b = append(b, s.Copies, s.CopyPolicy, s.BlockShift)
	b = le.AppendUint16(b, s.Flags)
	return codec.AppendString(b, s.Store)
}

// The bits of a VDI's flag byte.
const (
	vdiHyper      = 1
	vdiSnapshot   = 2
	vdiDeleted    = 4
	vdiReclaiming = 8
)

func appendVDI(b []byte, v sheep.VDI) []byte {
	var flags byte
	if v.Hyper {
		flags |= vdiHyper
	}
	if v.Snapshot {
		flags |= vdiSnapshot
	}
	if v.Deleted {
		flags |= vdiDeleted
	}
	if v.Reclaiming {
		flags |= vdiReclaiming
	}
	b = le.AppendUint32(b, uint32(v.ID))
	b = codec.AppendString(b, v.Name)
	b = le.AppendUint32(b, v.SnapID)
	b = le.AppendUint32(b, uint32(v.Parent))
	return append(b, v.Policy.Copies, v.Policy.Data, v.Policy.Parity, v.BlockShift, flags)
}

// nodeAndStore reads a node of a snapshot. Versions before 4 have no store ids.
func (d *decoder) nodeAndStore() sheep.Node {
	if d.version < 4 {
		return d.Node()
	}
	return d.NodeAndStore()
}

func (d *decoder) settings() Settings {
	return Settings{
		Ctime:      d.U64(),
		Copies:     d.U8(),
		CopyPolicy: d.U8(),
		BlockShift: d.U8(),
		Flags:      d.U16(),
		Store:      d.Text(),
	}
}

// vdiSize is the smallest encoding of a VDI, in bytes.
const vdiSize = 19

func (d *decoder) vdi() sheep.VDI {
	v := sheep.VDI{
		ID:         sheep.VDIID(d.U32()),
		Name:       d.Text(),
		SnapID:     d.U32(),
		Parent:     sheep.VDIID(d.U32()),
		Policy:     sheep.Policy{Copies: d.U8(), Data: d.U8(), Parity: d.U8()},
		BlockShift: d.U8(),
	}
	flags := d.U8()
	v.Hyper = flags&vdiHyper != 0
	v.Snapshot = flags&vdiSnapshot != 0
	v.Deleted = flags&vdiDeleted != 0
	v.Reclaiming = flags&vdiReclaiming != 0
	d.FailIf(flags > vdiHyper|vdiSnapshot|vdiDeleted|vdiReclaiming)
	return v
}
