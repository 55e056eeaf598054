package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"

	"github.com/klauspost/compress/zstd"

	"sheepdog/sheep/admin/archive/storage"
)

// The conditions that callers tell apart.
var (
	ErrDamaged     = errors.New("damaged archive")
	ErrNoSave      = errors.New("no save has this index or tag")
	ErrTagUsed     = errors.New("another save has this tag")
	ErrNoSnapshots = errors.New("no snapshot")
)

// An Archive is an open collection of saves. It is not safe for concurrent use.
type Archive struct {
	files   storage.Storage
	log     saveLog
	encoder *zstd.Encoder
	decoder *zstd.Decoder
}

// Open reads the log of an archive. A storage without log and blobs is an empty archive.
// If it has blobs but no log, the error matches ErrDamaged.
//
// The Archive owns files from now on: Close or a failed Open closes it.
func Open(ctx context.Context, files storage.Storage) (*Archive, error) {
	encoder, encErr := zstd.NewWriter(nil, zstd.WithEncoderCRC(false), zstd.WithWindowSize(int(SHA256.sliceSize())))
	decoder, decErr := zstd.NewReader(nil, zstd.WithDecoderMaxMemory(maxBlob))
	a := &Archive{files: files, encoder: encoder, decoder: decoder}
	if err := errors.Join(encErr, decErr, a.readLog(ctx)); err != nil {
		return nil, errors.Join(err, files.Close())
	}
	return a, nil
}

func (a *Archive) readLog(ctx context.Context) error {
	b, err := storage.Get(ctx, a.files, storage.LogName, maxLog)
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && len(b) == 0: // C's dog creates an empty log first
		return a.checkUnused(ctx)
	case err != nil:
		return err
	}
	a.log, err = decodeLog(b)
	return err
}

// checkUnused tells a new archive from one that has lost its log. A writer commits a log
// before its first blob.
func (a *Archive) checkUnused(ctx context.Context) error {
	if used, err := a.files.HasBlobs(ctx); err != nil || !used {
		return err
	}
	return fmt.Errorf("%w: it has data, but %s is missing or empty: put that file back, or start another archive", ErrDamaged, storage.LogName)
}

// Close releases the archive.
func (a *Archive) Close() error { return a.files.Close() }

// Lock makes the caller the only writer until Close, and reads the log again. The error
// matches storage.ErrBusy if another command uses the archive. A new archive gets the
// format f, and an old one must have its hash. 0 accepts any, and means SHA1 for a new one.
//
// The methods that write call Lock themselves. A caller uses it to fail early.
func (a *Archive) Lock(ctx context.Context, f Format) error {
	if err := a.files.Lock(ctx); err != nil {
		return err
	}
	if err := a.readLog(ctx); err != nil {
		return err
	}
	a.log.format = cmp.Or(a.log.format, f, SHA1)
	if f != 0 && f.digestSize() != a.log.format.digestSize() {
		return errors.New("the archive uses another hash: save to a new one")
	}
	return nil
}

// Saves returns the saves in the order in which they were added.
func (a *Archive) Saves() []Save { return slices.Clone(a.log.saves) }

// Defaults returns the default layout of the cluster that was saved last.
func (a *Archive) Defaults() Layout { return a.log.defaults }

// Find returns the save with this decimal index, or else the newest with this tag. The
// error matches ErrNoSave.
func (a *Archive) Find(key string) (found Save, err error) {
	err = fmt.Errorf("%q: %w", key, ErrNoSave)
	for _, s := range a.log.saves {
		switch key {
		case strconv.FormatUint(uint64(s.Index), 10):
			return s, nil
		case s.Tag:
			if err != nil || !s.Time.Before(found.Time) {
				found, err = s, nil
			}
		}
	}
	return found, err
}

// commit durably replaces the log. Unless keep is nil, it then removes the blobs that
// keep rejects.
func (a *Archive) commit(ctx context.Context, l saveLog, keep func(string) bool) error {
	if err := a.files.Commit(ctx, l.encode(), keep); err != nil {
		return err
	}
	a.log = l
	return nil
}
