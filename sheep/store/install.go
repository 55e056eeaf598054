package store

import (
	"context"
	"errors"
	"fmt"
	"io"

	"sheepdog/sheep"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/objfile"
	"sheepdog/sheep/store/vfs"
)

// ErrSuperseded means that the object changed during an Install.
var ErrSuperseded = errors.New("the object has changed meanwhile")

// Install replaces the object's file, or makes one, with the bytes that fill writes. All
// other bytes are zero. The new file is durable when Install returns nil, and a crash
// leaves the old file or the new one. If any other call changes the object meanwhile,
// Install changes nothing and returns ErrSuperseded. After a fault of one of several drives the
// error is sheep.ErrAgain.
//
// fill runs without any lock of the store, so it may wait for the network. It may write
// ranges in any order and more than once, but not concurrently.
func (wr *writer) Install(ctx context.Context, c Copy, fill func(io.WriterAt) error) error {
	err := wr.install(ctx, c, fill)
	if errors.Is(err, drives.ErrFault) && wr.journal.Err() == nil {
		err = fmt.Errorf("%w: %v", sheep.ErrAgain, err)
	}
	if err != nil {
		return fmt.Errorf("install %v: %w", c.ID, err)
	}
	return nil
}

func (wr *writer) install(ctx context.Context, c Copy, fill func(io.WriterAt) error) error {
	if err := wr.dir.Enter(); err != nil {
		return err
	}
	o, _ := wr.table.acquire(c.ID)
	wr.table.mu.Lock()
	changes := o.changes
	wr.table.mu.Unlock()
	wr.dir.Leave() // filling may take long, and must not hold up Format
	wr.space.Expect(int64(c.Size))
	defer wr.space.Expect(-int64(c.Size))

	f, temp, err := wr.prepare(c, fill)
	if err == nil {
		err = wr.publishUnchanged(ctx, o, changes, c, f, temp)
	}
	wr.table.release(o)
	return err
}

// prepare makes the file of an object under a temporary name, filled and
// durable.
func (wr *writer) prepare(c Copy, fill func(io.WriterAt) error) (*objfile.File, string, error) {
	if c.Size == 0 {
		return nil, "", fmt.Errorf("%w: no size", sheep.ErrInvalid)
	}
	d, err := wr.drives.Choose(c.ID, func(d *drives.Drive) error { return wr.space.AdmitCopy(d, c.ID, c.LowPriority) })
	if err != nil {
		return nil, "", err
	}
	var foreign error
	f, temp, err := wr.files.MakeSynced(d, c, func(f vfs.File) error {
		if foreign = fill(&sparseWriter{f: f, size: int64(c.Size)}); foreign != nil || !c.Dense {
			return foreign
		}
		return f.Reserve(0, int64(c.Size))
	})
	if err != nil && foreign == nil {
		err = failure("prepare", c.ID, err)
	}
	return f, temp, err
}

// A sparseWriter fills a new file. It leaves holes for zeroes, except where it may have
// written before.
type sparseWriter struct {
	f    vfs.File
	size int64
	end  int64 // the highest offset written so far
}

func (w *sparseWriter) WriteAt(p []byte, off int64) (int, error) {
	end := off + int64(len(p))
	if off < 0 || end > w.size {
		return 0, fmt.Errorf("%w: %d bytes at %d of %d", sheep.ErrInvalid, len(p), off, w.size)
	}
	var err error
	if off < w.end {
		err = vfs.WritePieces(w.f, p, off)
	} else {
		err = vfs.WriteSparse(w.f, p, off)
	}
	if err != nil {
		return 0, drives.Classify(err)
	}
	w.end = max(w.end, end)
	return len(p), nil
}

// publishUnchanged calls publish if the object's count of changes is still changes.
func (wr *writer) publishUnchanged(ctx context.Context, o *object, changes uint64, c Copy, f *objfile.File, temp string) error {
	if err := wr.dir.Enter(); err != nil {
		return f.Abandon(temp, err)
	}
	defer wr.dir.Leave()
	o.mu.Lock()
	defer o.mu.Unlock()
	wr.table.mu.Lock()
	superseded := o.changes != changes
	wr.table.mu.Unlock()
	if superseded {
		return f.Abandon(temp, ErrSuperseded)
	}
	return wr.objects.publish(ctx, o, c, f, temp)
}
