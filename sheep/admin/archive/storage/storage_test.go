package storage_test

import (
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/minio/minio-go/v7"

	"sheepdog/sheep/admin/archive/storage"
)

func want(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got error %v, want %v", got, want)
	}
}

func wantFile(t *testing.T, s storage.Storage, name, text string) {
	t.Helper()
	if b, err := storage.Get(t.Context(), s, name, int64(len(text))); err != nil || string(b) != text {
		t.Fatalf("%s: got %q, %v, want %q", name, b, err, text)
	}
}

func wantBlobs(t *testing.T, s storage.Storage, want bool) {
	t.Helper()
	if got, err := s.HasBlobs(t.Context()); err != nil || got != want {
		t.Fatalf("HasBlobs: got %v, %v, want %v", got, err, want)
	}
}

// conform checks the contract of Storage. Each call of open opens the same archive.
func conform(t *testing.T, open func() (storage.Storage, error)) {
	ctx := t.Context()
	kept, dropped := storage.BlobName(strings.Repeat("k", 32)), storage.BlobName(strings.Repeat("d", 32))
	const foreign = "objects/00/notes.txt"
	s, err := open()
	want(t, err, nil)
	_, err = storage.Get(ctx, s, storage.LogName, 9)
	want(t, err, fs.ErrNotExist)
	wantBlobs(t, s, false)
	want(t, s.Lock(ctx), nil)
	wantBlobs(t, s, false)
	for _, name := range []string{kept, dropped, foreign} {
		want(t, s.Put(ctx, name, []byte("old")), nil)
		wantFile(t, s, name, "old")
	}
	want(t, s.Commit(ctx, []byte("first"), nil), nil)
	wantFile(t, s, dropped, "old")

	rival, err := open()
	if err == nil {
		err = errors.Join(rival.Lock(ctx), rival.Close())
	}
	want(t, err, storage.ErrBusy)

	want(t, s.Lock(ctx), nil)
	want(t, s.Put(ctx, kept, []byte("new")), nil)
	want(t, s.Commit(ctx, []byte("second"), func(digest string) bool { return digest[0] == 'k' }), nil)
	want(t, s.Close(), nil)

	s, err = open()
	want(t, err, nil)
	defer s.Close()
	wantFile(t, s, storage.LogName, "second")
	wantBlobs(t, s, true)
	wantFile(t, s, kept, "new")
	wantFile(t, s, foreign, "old")
	_, err = storage.Get(ctx, s, kept, 2)
	want(t, err, storage.ErrTooLarge)
	_, err = storage.Get(ctx, s, dropped, 9)
	want(t, err, fs.ErrNotExist)
	want(t, s.Lock(ctx), nil)
}

func TestDir(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a")
	conform(t, func() (storage.Storage, error) { return storage.OpenDir(path, true) })
}

func TestZip(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a.zip")
	conform(t, func() (storage.Storage, error) { return storage.OpenZip(path, true) })
}

func TestBucket(t *testing.T) {
	l := &link{server: newServer(t)}
	conform(t, func() (storage.Storage, error) { return l.open(t), nil })
}

func TestAReplacedZipFileIsNotOverwritten(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a.zip")
	late, err := storage.OpenZip(path, true)
	want(t, err, nil)
	defer late.Close()
	s, err := storage.OpenZip(path, true)
	want(t, err, nil)
	want(t, errors.Join(s.Lock(t.Context()), s.Commit(t.Context(), []byte("log"), nil), s.Close()), nil)
	want(t, late.Lock(t.Context()), storage.ErrBusy)
}

func newServer(t *testing.T) http.Handler {
	backend := s3mem.New()
	want(t, backend.CreateBucket("backups"), nil)
	return gofakes3.New(backend).Server()
}

// A link connects one client to an S3 server in this process.
type link struct {
	server   http.Handler
	down     atomic.Bool
	truncate atomic.Bool // the next response breaks off
}

func (l *link) RoundTrip(r *http.Request) (*http.Response, error) {
	if l.down.Load() {
		return nil, errors.New("no route")
	}
	r = r.Clone(r.Context())
	r.Header.Set("Content-Length", strconv.FormatInt(r.ContentLength, 10))
	w := httptest.NewRecorder()
	l.server.ServeHTTP(w, r)
	resp := w.Result()
	if l.truncate.Swap(false) {
		resp.Body = io.NopCloser(io.LimitReader(resp.Body, 1))
	}
	return resp, nil
}

func (l *link) open(t *testing.T) storage.Storage {
	client, err := minio.New("s3.test", &minio.Options{Transport: l, Region: "here"})
	want(t, err, nil)
	return storage.OpenBucket(client, "backups", "some/where/")
}

func TestABrokenDownloadIsRepeated(t *testing.T) {
	l := &link{server: newServer(t)}
	s := l.open(t)
	defer s.Close()
	want(t, errors.Join(s.Lock(t.Context()), s.Commit(t.Context(), []byte("log"), nil)), nil)
	l.truncate.Store(true)
	wantFile(t, s, storage.LogName, "log")
}

func TestAWriterThatWasCutOffCommitsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, l := t.Context(), &link{server: newServer(t)}
		first, second := l.open(t), (&link{server: l.server}).open(t)
		defer first.Close()
		want(t, first.Lock(ctx), nil)
		time.Sleep(time.Hour)
		want(t, second.Lock(ctx), storage.ErrBusy)

		l.down.Store(true)
		time.Sleep(6 * time.Minute)
		want(t, second.Lock(ctx), nil)
		want(t, errors.Join(second.Commit(ctx, []byte("second"), nil), second.Close()), nil)
		l.down.Store(false)
		time.Sleep(time.Minute)
		if first.Commit(ctx, []byte("first"), nil) == nil {
			t.Error("a writer has committed after the end of its lock")
		}
		wantFile(t, first, storage.LogName, "second")
	})
}

func TestABucketBehindItsQuotaIsPruned(t *testing.T) {
	ctx, server := t.Context(), newServer(t)
	var over atomic.Int32 // files that must go before the server takes another
	l := &link{server: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodPut && over.Load() > 0:
			http.Error(w, "<Error><Code>QuotaExceeded</Code></Error>", http.StatusForbidden)
			return
		case r.Method == http.MethodDelete && strings.Contains(r.URL.Path, "objects/"):
			over.Add(-1)
		}
		server.ServeHTTP(w, r)
	})}
	blob := func(c string) string { return storage.BlobName(strings.Repeat(c, 32)) }
	keep := func(digest string) bool { return digest[0] == 'a' }
	rival, s := l.open(t), l.open(t)
	defer s.Close()
	want(t, rival.Lock(ctx), nil)
	for _, c := range []string{"a", "b", "c", "d"} {
		want(t, rival.Put(ctx, blob(c), []byte(c)), nil)
	}
	over.Store(2)
	want(t, s.(storage.Freer).LockByFreeing(ctx, keep), storage.ErrBusy)
	wantFile(t, s, blob("b"), "b")

	want(t, rival.Close(), nil)
	want(t, s.Lock(ctx), storage.ErrFull)
	want(t, s.(storage.Freer).LockByFreeing(ctx, keep), nil)
	wantFile(t, s, blob("d"), "d")
	over.Store(1) // the lock has taken the room
	want(t, s.Commit(ctx, []byte("log"), keep), nil)
	wantFile(t, s, storage.LogName, "log")
	wantFile(t, s, blob("a"), "a")
}
