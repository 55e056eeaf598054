package sheepfs_test

import (
	"errors"
	"syscall"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/rig"
)

func TestRmdirSparesALockedSnapshot(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 1})
	c.Format(1)
	c.Dog("cluster", "lock", "on")
	c.Dog("vdi", "create", "vol", "1M")
	c.Dog("vdi", "snapshot", "-s", "tag", "vol")
	conn, err := native.Dial(t.Context(), c.Nodes[0].Addr())
	rig.NoError(t, err)
	defer conn.Close()
	resp, err := conn.Do(t.Context(), &native.Request{Proto: 1, Op: native.OpLockVDI, Flags: native.FlagWrite, Data: append(native.Name("vol"), native.Name("tag")...)})
	rig.NoError(t, err)
	rig.NoError(t, resp.Err())
	m := rig.MountSheepfs(t, c, c.Nodes[0])
	if err := syscall.Rmdir(m.Path("vdi/vol/snapshots/tag")); !errors.Is(err, syscall.EBUSY) {
		t.Errorf("got error %v, want EBUSY", err)
	}
	c.Dog("vdi", "read", "-s", "tag", "vol", "0", "512")
}
