package trash_test

import (
	"errors"
	"log/slog"
	"os"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/trash"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/vfs/vfstest"
)

func TestTheOldestGoesFirstUnlessItIsBeingRestored(t *testing.T) {
	fs, log := vfstest.NewMemory(1<<30), slog.New(slog.DiscardHandler)
	d, dir := &drives.Drive{FS: fs}, storedir.New(fs, log, nil)
	bin := trash.New(dir, time.Hour, log)
	bin.Load(d)
	for family := range sheep.FamilyID(3) {
		e := trash.Entry{Key: trash.Key{Family: family, ID: 1}, Removed: int64(family), Drive: d}
		if err := errors.Join(vfs.WriteSynced(fs, "object", os.O_CREATE, make([]byte, 4096), 0), bin.Take(e, "object", false)); err != nil {
			t.Fatal(err)
		}
	}
	bin.Protect(0)
	if before := bin.Bytes(d); !bin.Reclaim(d, 1) || before != 3*4096 || bin.Bytes(d) != 2*4096 {
		t.Errorf("the trash had %d bytes and has %d, want three files and then two", before, bin.Bytes(d))
	}
	after := trash.New(dir, time.Hour, log)
	after.Load(d)
	if got := after.List(trash.Key{}, false, 9); len(got) != 2 || got[0].Family != 0 || got[1].Family != 2 {
		t.Errorf("after a restart the trash has %v, want the families 0 and 2", got)
	}
}
