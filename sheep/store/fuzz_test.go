package store_test

import (
	"bytes"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store"
)

var twoMembers = []sheep.Node{
	{Addr: netip.MustParseAddrPort("10.0.0.1:7000"), Store: 11, VNodes: 128, Zone: 1},
	{Addr: netip.MustParseAddrPort("10.0.0.2:7000"), Store: 12, VNodes: 128, Zone: 2},
}

// usedStore returns the files of a closed store in dir that has records of all kinds.
func usedStore(t *testing.T, dir string, clean bool) (files []string) {
	s := openStore(t, dir, small)
	must(t, s.LogEpoch(1, twoMembers, epochTime))
	_, err := s.Identify(twoMembers[0].Addr)
	must(t, err)
	must(t, s.SetComplete(1))
	for i := range uint32(2) {
		write(t, s, sheep.DataObject(1, i), 1, sheep.Write{Create: true, Data: []byte("wool")})
	}
	removal, err := s.Remove(sheep.DataObject(1, 1), 1)
	must(t, err)
	must(t, removal.Wait(t.Context()))
	must(t, s.Close(clean))
	must(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			files = append(files, path)
		}
		return err
	}))
	return files
}

// FuzzOpen damages one file of a store. Open must refuse the store, or return one that
// can be used and closed.
func FuzzOpen(f *testing.F) {
	for file := range uint8(12) {
		f.Add(file, uint16(12), []byte("\xff\xff\xff\x7f"), file%3 == 0, file%2 == 0)
	}
	f.Fuzz(func(t *testing.T, file uint8, off uint16, damage []byte, truncate, clean bool) {
		dir := t.TempDir()
		files := usedStore(t, dir, clean)
		victim, err := os.OpenFile(files[int(file)%len(files)], os.O_WRONLY, 0)
		must(t, err)
		defer victim.Close()
		if truncate {
			must(t, victim.Truncate(int64(off)))
		}
		_, err = victim.WriteAt(damage, int64(off))
		must(t, err)

		s, err := store.Open(dir, small)
		if err != nil {
			return
		}
		defer s.Close(true)
		s.Identify(twoMembers[0].Addr)
		ids, _ := s.IDs(0)
		for _, id := range ids {
			s.Read(id, objectSize, make([]byte, 8192), 0)
		}
		write(t, s, sheep.DataObject(2, 0), 1, sheep.Write{Create: true, Data: []byte("new")})
		wantBytes(t, s, sheep.DataObject(2, 0), 0, []byte("new"))
	})
}

func TestADamagedEpochFileIsNamed(t *testing.T) {
	dir := t.TempDir()
	s := openStore(t, dir, small)
	defer s.Close(true)
	must(t, s.LogEpoch(1, twoMembers, epochTime))
	path := filepath.Join(dir, "epoch/00000001")
	good, err := os.ReadFile(path)
	must(t, err)
	damaged := [][]byte{nil, good[:8], good[:proto.NodeSize+8], make([]byte, len(good)), bytes.Repeat([]byte("x"), len(good))}
	for i := range good {
		b := slices.Clone(good)
		b[i] ^= 1
		damaged = append(damaged, b)
	}
	for _, b := range damaged {
		must(t, os.WriteFile(path, b, 0o600))
		nodes, _, err := s.Epoch(1)
		if err == nil && !slices.Equal(nodes, twoMembers) || err != nil && !strings.Contains(err.Error(), "epoch/00000001 is damaged") {
			t.Errorf("%x reads as %v, %v", b, nodes, err)
		}
	}
}
