package command_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

func TestUpgradeConvertsFilesInPlace(t *testing.T) {
	config := func(version uint16, shift uint8) []byte {
		return proto.StoreConfig{Ctime: 7, Copies: 3, Store: "plain", Version: version, BlockShift: shift}.Append(nil)
	}
	inode := func(h proto.InodeHeader, size int) []byte {
		h.Name, h.VDI = "test", testVDI
		b := append(h.Append(nil), make([]byte, size-proto.InodeHeaderSize)...)
		b[proto.MapOffset], b[proto.MapEnd-1] = 1, 2
		return b
	}
	epoch := proto.AppendEpochLog(nil, []sheep.Node{nodeAt(7001)}, startTime())
	converted := inode(proto.InodeHeader{}, sheep.InodeSize)
	for _, test := range []struct {
		name, line string
		old, want  []byte // want is nil if the file is refused
	}{
		{"a config", "config-convert", config(4, 0), config(6, 22)},
		{"a config of today", "config-convert", config(6, 20), nil},
		{"an epoch of 0.7", "epoch-convert -o v0.7", epoch[24:], epoch},
		{"an epoch of 0.8", "epoch-convert -o v0.8", epoch, epoch},
		{"an epoch of the other release", "epoch-convert -o v0.7", epoch, nil},
		{"an inode", "inode-convert -o v0.7", inode(proto.InodeHeader{Parent: 5, Unused: [4092]byte{9}}, proto.MapEnd), converted},
		{"an inode of today", "inode-convert -o v0.8", converted, nil},
		{"a snapshot", "inode-convert -o v0.8", inode(proto.InodeHeader{SnapTime: 1}, proto.MapEnd), nil},
		{"a hyper volume", "inode-convert -o v0.8", inode(proto.InodeHeader{StorePolicy: proto.StoreHyper}, proto.MapEnd), nil},
	} {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, test.old, 0o600); err != nil {
			t.Fatal(err)
		}
		r := run(t, noCluster(t), "", append(strings.Fields("upgrade "+test.line), path, path)...)
		want, refused := test.want, test.want == nil
		if refused {
			want = test.old
		}
		if got, err := os.ReadFile(path); !bytes.Equal(got, want) || (r.status != 0) != refused {
			t.Errorf("%s: got %+v and %.64x (%v), want %.64x", test.name, r, got, err, want)
		}
	}
}
