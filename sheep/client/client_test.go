package client_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/client"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/auth"
)

const size = 4 << 20

// A world is a cluster of three nodes that locks, with the volume "vol".
type world struct {
	*nodetest.Cluster
	t       *testing.T
	volumes admin.Volumes // through the last node
}

func simulate(t *testing.T, test func(*testing.T, *world)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3)
		c.Format(2)
		a := admin.New("127.0.0.1:7002", admin.Config{Connect: func(ctx context.Context, addr string, _ auth.Credentials) (remote.Conn, error) {
			return c.Dial(ctx, addr)
		}})
		defer a.Close()
		w := &world{c, t, a.Volumes()}
		_, err := w.volumes.Create(t.Context(), admin.CreateRequest{Name: "vol", Size: size})
		is(t, "create", err, nil)
		test(t, w)
	})
}

func (w *world) config() client.Config {
	return client.Config{Connect: func(ctx context.Context, addr string) (net.Conn, error) {
		return w.DialRaw(ctx, netip.MustParseAddrPort(addr))
	}}
}

// dial returns a client of the first node.
func (w *world) dial() *client.Client {
	c, err := client.Dial(w.t.Context(), "127.0.0.1:7000", w.config())
	is(w.t, "dial", err, nil)
	w.t.Cleanup(func() { c.Close() })
	return c
}

func (w *world) open(open func(context.Context, string) (*client.Volume, error), name string) *client.Volume {
	w.t.Helper()
	v, err := open(w.t.Context(), name)
	is(w.t, "open "+name, err, nil)
	return v
}

func is(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func write(v *client.Volume, off int64, text string) error {
	_, err := v.WriteAt([]byte(text), off)
	return err
}

func holds(t *testing.T, v *client.Volume, off int64, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if _, err := v.ReadAt(got, off); err != nil || string(got) != want {
		t.Fatalf("read at %d: got %q, %v; want %q", off, got, err, want)
	}
}

func TestAVolumeKeepsTheContractsOfPackageIO(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		v := w.open(w.dial().Open, "vol")
		is(t, "write across objects", write(v, 1<<20-2, "sheep"), nil)
		is(t, "discard", v.Discard(1<<20-1, 2), nil)
		all, err := io.ReadAll(io.NewSectionReader(v, 0, v.Size()))
		if got := bytes.Trim(all, "\x00"); err != nil || len(all) != size || string(got) != "s\x00\x00ep" {
			t.Fatalf("got %d bytes with %q, %v", len(all), got, err)
		}
		if n, err := v.ReadAt(make([]byte, 10), size-4); n != 4 || err != io.EOF {
			t.Errorf("a read across the end returns %d, %v; want 4, EOF", n, err)
		}
		is(t, "negative offset", write(v, -1, "x"), sheep.ErrInvalid)
		is(t, "write across the end", write(v, size-1, "ab"), sheep.ErrInvalid)
		holds(t, v, size-1, "\x00")

		_, err = w.volumes.Resize(t.Context(), "vol", 2*size)
		is(t, "resize", err, nil)
		is(t, "write after growth", write(v, size-1, "ab"), nil)
		is(t, "close", v.Close(), nil)
		is(t, "write after close", write(v, 0, "x"), fs.ErrClosed)
	})
}

func TestAWriterIsAttachedUntilItCloses(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		first, second := w.dial(), w.dial()
		v, reader := w.open(first.Open, "vol"), w.open(second.OpenReadOnly, "vol")
		holds(t, reader, 0, "\x00")
		is(t, "write", write(v, 0, "old"), nil)
		holds(t, reader, 0, "old")
		is(t, "write of a reader", write(reader, 0, "x"), sheep.ErrReadOnly)
		_, err := second.Open(t.Context(), "vol")
		is(t, "second writer", err, sheep.ErrVDILocked)
		if got := w.Machines[0].Parts().Cluster.Attachments().All()["vol"].Attachments; len(got) != 1 || got[0].Client.Kind != sheep.KindLibrary {
			t.Errorf("got the attachments %+v, want one of a library", got)
		}

		_, err = w.volumes.Snapshot(t.Context(), admin.SnapshotRequest{Name: "vol", Tag: "one"})
		is(t, "snapshot", err, nil)
		is(t, "close of the client", first.Close(), nil)
		is(t, "write of the next client", write(w.open(second.Open, "vol"), 0, "new"), nil)
		holds(t, reader, 0, "new")
		holds(t, w.open(second.OpenReadOnly, "vol@one"), 0, "old")
		_, err = second.OpenReadOnly(t.Context(), "vol@two")
		is(t, "unknown tag", err, sheep.ErrNoTag)
	})
}

func TestUnflushedWritesOutliveTheirNode(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		v := w.open(w.dial().Open, "vol")
		is(t, "first write", write(v, 0, "old"), nil)
		is(t, "overwrite", write(v, 0, "new"), nil)
		w.Machines[0].Crash()
		is(t, "flush", v.Flush(), nil)
		holds(t, v, 0, "new")
		is(t, "close", v.Close(), nil)

		_, err := client.Dial(t.Context(), "127.0.0.1:7000", w.config())
		is(t, "dial of the dead node", err, sheep.ErrNetwork)
	})
}
