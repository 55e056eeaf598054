package proto_test

import (
	"reflect"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// fuzzStable checks that a value which decodes comes back equal from its own bytes.
func fuzzStable[T any](f *testing.F, seed T, encode func(T) []byte, decode func([]byte) (T, error)) {
	same := func(t testing.TB, want T) {
		if got, err := decode(encode(want)); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("got %+v, %v; want %+v", got, err, want)
		}
	}
	same(f, seed)
	f.Add(encode(seed))
	f.Fuzz(func(t *testing.T, b []byte) {
		if v, err := decode(b); err == nil {
			same(t, v)
		}
	})
}

var someTerm = sheep.Term{Epoch: 3, Round: 1 << 40}

func FuzzStripRequest(f *testing.F) {
	seed := proto.StripRequest{
		Verb: proto.StripStage, Purpose: proto.ForHeal, Index: 5, Term: someTerm, Version: someTerm.At(9),
		Ref:   sheep.Ref{ID: 7, Policy: sheep.Policy{Data: 4, Parity: 2}, Size: 1 << 22, Generation: 8, Epoch: 3, Trash: 11},
		Write: sheep.Write{Off: 128, Data: []byte("strip"), Durable: true},
	}
	fuzzStable(f, seed, func(r proto.StripRequest) []byte {
		h := r.Header(0)
		return append(r.AppendPrefix(h.Append(nil)), r.Write.Data...)
	}, func(b []byte) (proto.StripRequest, error) {
		h, err := proto.DecodeHeader(b)
		if err != nil {
			return proto.StripRequest{}, err
		}
		return proto.DecodeStripRequest(&h, b[proto.HeaderSize:])
	})
}

func FuzzStripState(f *testing.F) {
	seed := proto.StripState{
		Exists: true, UpToDate: true, Written: 1, Held: 2, Healed: 3, Promised: someTerm,
		StripLabel: sheep.StripLabel{Index: 4, Applied: someTerm.At(5), Void: someTerm.At(6), Trash: 7},
		Staged:     []sheep.StagedWrite{{Version: someTerm.At(8), Off: 9, Len: 10}},
	}
	fuzzStable(f, seed, func(s proto.StripState) []byte { return s.Append(nil) }, proto.DecodeStripState)
}

func FuzzStripMap(f *testing.F) {
	seed := proto.StripMap{Version: someTerm.At(1), Promised: someTerm, Exists: true, Nodes: []int{4, proto.NoNode, 0}, Rebuilt: 4, Reason: "why"}
	fuzzStable(f, seed, func(m proto.StripMap) []byte { return m.Append(nil) },
		func(b []byte) (proto.StripMap, error) { return proto.DecodeStripMap(b, 3, 5) })
}

func FuzzStableVersions(f *testing.F) {
	fuzzStable(f, []sheep.StableVersion{{ID: 7, Version: someTerm.At(2)}}, func(all []sheep.StableVersion) (b []byte) {
		for _, v := range all {
			b = proto.AppendStableVersion(b, v)
		}
		return b
	}, proto.DecodeStableVersions)
}
