package plans

import (
	"slices"
	"testing"
)

func FuzzPlanPayloads(f *testing.F) {
	f.Add(planNew, append([]byte{1}, make([]byte, 27)...))
	f.Add(planDelete, append([]byte{1}, make([]byte, 10)...))
	f.Add(planAttr, append([]byte{1, 2}, make([]byte, 784)...))
	f.Add(uint8(0), []byte{1, 0x25, 0x2b, 0x7c, 0, 0, 0, 0, 0, 2, 22})
	f.Fuzz(func(t *testing.T, kind uint8, b []byte) {
		again, err := reencode(kind, b)
		if err == nil && !slices.Equal(again, b) {
			t.Errorf("%x decodes and encodes to %x", b, again)
		}
	})
}

func reencode(kind uint8, b []byte) ([]byte, error) {
	switch kind {
	case planNew:
		p, err := decodeNewPlan(b)
		return p.encode(), err
	case planDelete, planLookup:
		p, err := decodeDeletePlan(b)
		return p.encode(), err
	case planSnapshot, planInsert:
		p, err := decodeSnapshotPlan(b)
		return p.encode(), err
	case planReclaim:
		p, err := decodeReclaimPlan(b)
		return p.encode(), err
	case planRenumber:
		p, err := decodeRenumberPlan(b)
		return p.encode(), err
	case planAttr:
		p, err := decodeAttrPlan(b)
		return p.encode(), err
	}
	p, err := decodeResult(b)
	return p.encode(), err
}
