package staging_test

import (
	"errors"
	"os"
	"slices"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/staging"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs/vfstest"
)

func version(seq uint32) sheep.StripVersion { return sheep.StripVersion{Seq: seq} }

// staged returns a strip with the writes "bb" at 1 as version 2, and "aa" at 0 as version 1.
func staged(area *staging.Area) *staging.Strip {
	st := staging.NewStrip(1, sheep.StripLabel{}, 9)
	area.Add(st, version(2), &sheep.Write{Off: 1, Data: []byte("bb")}, staging.Origin{Seq: 10})
	area.Add(st, version(1), &sheep.Write{Data: []byte("aa")}, staging.Origin{Seq: 11})
	return st
}

func TestAReadSeesTheWritesUpToItsVersion(t *testing.T) {
	st := staged(staging.NewArea())
	for seq, want := range []string{"....", "aa..", "abb."} {
		p := []byte("....")
		if _, err := st.Read(p, 0, version(uint32(seq)), func() error { return nil }); err != nil || string(p) != want {
			t.Errorf("up to %d: got %q, %v, want %q", seq, p, err, want)
		}
	}
}

func TestWhatStaysStagedAfterApply(t *testing.T) {
	for failure, want := range map[error]struct {
		bytes   uint64
		applied uint32
		read    error
	}{nil: {2, 1, nil}, sheep.ErrNoSpace: {4, 0, nil}, sheep.ErrIO: {0, 0, os.ErrClosed}} {
		area := staging.NewArea()
		st := staged(area)
		err := area.Apply(st, version(1), func() error { return nil }, func(*sheep.Write) error { return failure })
		_, read := st.Read(nil, 0, version(2), func() error { return nil })
		if err != failure || area.Bytes() != want.bytes || st.Label().Applied.Seq != want.applied || read != want.read {
			t.Errorf("with the error %v: got %v, %d bytes, %v, read %v, want %+v", failure, err, area.Bytes(), st.Label(), read, want)
		}
	}
}

func TestASpillHasTheWritesWhoseRecordsAreFreed(t *testing.T) {
	dir, area := storedir.New(vfstest.NewMemory(1<<30), nil, nil), staging.NewArea()
	staged(area)
	var got []string
	err := errors.Join(dir.FS.Mkdir(storedir.SpillDir), staging.NewSpills(dir, area).Spill(10),
		staging.NewSpills(dir, staging.NewArea()).Load(func(r *journal.Record, pieces staging.Assembly, _ staging.Origin) error {
			got = append(got, string(pieces.Add(r).Data))
			return nil
		}))
	if err != nil || !slices.Equal(got, []string{"bb"}) {
		t.Errorf("got %q, %v, want the write of record 10", got, err)
	}
}
