package codec_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net/netip"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// A record has a field of each kind.
type record struct {
	flag  bool
	text  string
	bytes []byte
	time  time.Time
	nodes []sheep.Node
}

func (r record) append(b []byte) []byte {
	b = codec.AppendBytes(codec.AppendString(codec.AppendBool(b, r.flag), r.text), r.bytes)
	return codec.AppendList(codec.AppendTime(b, r.time), r.nodes, codec.AppendNodeAndStore)
}

func decode(b []byte) (record, error) {
	d := codec.NewDecoder(b)
	r := record{d.Bool(), d.Text(), d.Bytes(), d.Time(), codec.List(d, codec.NodeSize, (*codec.Decoder).NodeAndStore)}
	return r, d.End()
}

func example() []byte {
	node := sheep.Node{Addr: netip.MustParseAddrPort("[fd00::1]:7000"), VNodes: 128, Zone: 3, Space: 1 << 40, Store: 7}
	return record{true, "text", []byte{1, 2}, time.Unix(5, 6), []sheep.Node{node, {}}}.append(nil)
}

func TestMalformedRecordsAreRefused(t *testing.T) {
	good, empty := example(), record{}.append(nil)
	bad := [][]byte{append(example(), 0), append([]byte{2}, good[1:]...), binary.LittleEndian.AppendUint32(empty[:len(empty)-4], 1<<32-1)}
	for n := range good {
		bad = append(bad, good[:n])
	}
	for _, b := range bad {
		if _, err := decode(b); !errors.Is(err, codec.ErrMalformed) {
			t.Errorf("%x: got %v, want %v", b, err, codec.ErrMalformed)
		}
	}
	if _, err := decode(good); err != nil {
		t.Error(err)
	}
}

func FuzzDecoder(f *testing.F) {
	f.Add(example())
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := decode(b); err == nil && !bytes.Equal(r.append(nil), b) {
			t.Errorf("%x decodes to %+v, which appends to %x", b, r, r.append(nil))
		}
	})
}
