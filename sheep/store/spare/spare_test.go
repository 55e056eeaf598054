package spare_test

import (
	"log/slog"
	"syscall"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/store/spare"
	"sheepdog/sheep/store/vfs/vfstest"
)

func TestTheTrashGoesFirstAndSmallFilesKeepTheirSpares(t *testing.T) {
	fs, trash := vfstest.NewMemory(1<<30), 2
	reclaim := func(uint64) bool { trash--; return trash >= 0 }
	p := spare.New(fs, "spare", slog.New(slog.DiscardHandler), reclaim)
	if p.Fill(spare.Size, func() error { return sheep.ErrNoSpace }) || !p.Fill(3*spare.Size, func() error { return nil }) {
		t.Fatal("Fill does not say whether the need is covered")
	}
	full, attempts := p.Bytes(), 0
	err := p.RetryIfFull(func() error {
		if attempts++; attempts <= 3 {
			return syscall.ENOSPC
		}
		return nil
	})
	if err != nil || full-p.Bytes() != spare.Size {
		t.Errorf("got %v and %d bytes spent, want one file after the trash", err, full-p.Bytes())
	}
	for p.Lend() {
	}
	after := spare.New(fs, "spare", nil, nil)
	if err := after.Open(); err != nil || after.Bytes() != full-3*spare.Size {
		t.Errorf("got %v and %d of %d bytes after a restart, want all but the need", err, after.Bytes(), full)
	}
}
