package records_test

import (
	"errors"
	"os"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store/records"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/vfs/vfstest"
)

func open(t *testing.T, fs vfs.FS, want storedir.LastUse) *records.Records {
	t.Helper()
	r, last, err := records.Open(storedir.New(fs, nil, nil))
	if err != nil || last != want {
		t.Fatalf("got the last use %d, %v, want %d", last, err, want)
	}
	return r
}

func TestTheRecordsTellHowTheStoreWasLeft(t *testing.T) {
	fs := vfstest.NewMemory(1 << 30)
	r := open(t, fs, storedir.UsedByC)
	err := errors.Join(fs.Mkdir(storedir.EpochDir), fs.Mkdir(storedir.JournalDir),
		vfs.WriteSynced(fs, storedir.JournalDir+"/0", os.O_CREATE, []byte{0}, 0),
		r.SetConfig(proto.StoreConfig{Ctime: 7}), r.LogEpoch(2, nil, time.Unix(1, 0)), r.SetComplete(1), r.Close(false))
	if err != nil {
		t.Fatal(err)
	}
	if err := open(t, fs, storedir.Crashed).Close(true); err != nil {
		t.Fatal(err)
	}
	r = open(t, fs, storedir.StoppedClean)
	if r.Config().Ctime != 7 || r.LatestEpoch() != 2 || r.Complete() != 1 {
		t.Errorf("got %+v, the epoch %d, complete for %d", r.Config(), r.LatestEpoch(), r.Complete())
	}
	if err := r.Format(proto.StoreConfig{Ctime: 8}, func() error { return sheep.ErrIO }); !errors.Is(err, sheep.ErrIO) {
		t.Errorf("a format whose wipe fails returns %v", err)
	}
	if got := open(t, fs, storedir.Crashed).Config().Ctime; got != 0 {
		t.Errorf("after an interrupted format the store belongs to the cluster of %d", got)
	}
}
