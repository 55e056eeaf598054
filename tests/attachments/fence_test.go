package attachments_test

import (
	"bytes"
	"encoding/binary"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/rig"
)

// A qemu is a native client that has a disk open as QEMU has: it locks on a connection
// of its own, and works on another, which it opened before.
type qemu struct {
	conn *native.Conn
	vid  uint32
}

func openAsQEMU(t *testing.T, n *harness.Node, name string) *qemu {
	t.Helper()
	conn, err := native.Dial(t.Context(), n.Addr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	rig.LockVolume(t, n, name)
	vid, err := native.LookUp(t.Context(), conn, name)
	if err != nil {
		t.Fatal(err)
	}
	q := &qemu{conn, vid}
	q.read(t)
	return q
}

// read reads the start of the disk's map.
func (q *qemu) read(t *testing.T) uint32 {
	t.Helper()
	resp, err := q.conn.Do(t.Context(), &native.Request{
		Op: native.OpRead, Body: native.ObjectBody(native.InodeID(q.vid), 0, 0, native.InodeHeaderSize), Into: make([]byte, 4),
	})
	if err != nil || resp.Err() != nil {
		t.Fatal(err, resp.Err())
	}
	return binary.LittleEndian.Uint32(resp.Data)
}

// write writes to the first object of the disk, and returns what the sheep answers.
func (q *qemu) write(t *testing.T, data string) native.Result {
	t.Helper()
	req := native.Request{Op: native.OpWrite, Flags: native.FlagWrite, Body: native.ObjectBody(native.DataID(q.vid, 0), 0, 2, 0), Data: []byte(data)}
	made := q.read(t) != q.vid
	if made {
		req.Op = native.OpCreateAndWrite
	}
	resp, err := q.conn.Do(t.Context(), &req)
	if err != nil {
		t.Fatal(err)
	}
	if !made || resp.Result != 0 {
		return resp.Result
	}
	resp, err = q.conn.Do(t.Context(), &native.Request{
		Op: native.OpWrite, Flags: native.FlagWrite, Body: native.ObjectBody(native.InodeID(q.vid), 0, 2, native.InodeHeaderSize),
		Data: binary.LittleEndian.AppendUint32(nil, q.vid),
	})
	if err != nil {
		t.Fatal(err)
	}
	return resp.Result
}

// A client that has lost the lock of a disk gets errors at every sheep, and none of
// its writes reaches the disk.
func TestAClientThatLosesItsLockIsFenced(t *testing.T) {
	t.Parallel()
	c := lockingCluster(t)
	nbd := rig.DialNBD(t, c.Nodes[0], "disk")
	block := bytes.Repeat([]byte("nbd "), 1024)
	write := func() error { return nbd.WriteAt(t.Context(), block, 0) }
	if err := write(); err != nil {
		t.Fatal(err)
	}
	r := c.RunDog(c.Nodes[1], []byte("dog"), "vdi", "write", "disk")
	if r.Code != 1 || !strings.Contains(r.Stderr, "VDI is already locked, by nbd:node0@127.0.0.1 through "+c.Nodes[0].Addr()+" since ") {
		t.Errorf("dog vdi write to a disk that a client has open: status %d, %s", r.Code, r.Stderr)
	}
	c.Dog("vdi", "lock", "unlock", "disk")
	if err := write(); err == nil {
		t.Error("a client that has lost its lock writes on")
	}

	first := openAsQEMU(t, c.Nodes[1], "disk")
	if err := write(); err == nil {
		t.Error("a client that has lost its lock overwrites what another has open")
	}
	if got := first.write(t, "one "); got != 0 {
		t.Fatalf("the new holder of the lock gets %v", got)
	}
	c.Dog("vdi", "snapshot", "-s", "between", "disk") // the lock goes on
	c.Dog("vdi", "lock", "unlock", "disk")
	second := openAsQEMU(t, c.Nodes[2], "disk")
	first.vid = second.vid
	if got := first.write(t, "late"); got != native.VDILocked {
		t.Errorf("a native client that has lost its lock gets %v", got)
	}
	if got := second.write(t, "two "); got != 0 {
		t.Errorf("its successor gets %v", got)
	}
	if got := c.Dog("vdi", "read", "disk", "0", "4"); got != "two " {
		t.Errorf("the disk has %q", got)
	}
	c.DogAt(c.Nodes[0], []byte("dog "), "vdi", "write", "-f", "disk")
	if got := second.write(t, "late"); got != native.VDILocked {
		t.Errorf("whose lock dog has taken gets %v", got)
	}
	c.DogAt(c.Nodes[1], []byte("dog2"), "vdi", "write", "disk") // the command before has left no lock
	wantNoLock(t, c, c.Nodes[0], "dog has done")
	if got := c.Dog("vdi", "read", "disk", "0", "4"); got != "dog2" {
		t.Errorf("the disk has %q", got)
	}
}

// Locks can be switched on while disks are open. Those who have a disk keep it, and nobody joins them.
func TestLocksAreSwitchedOnAndOff(t *testing.T) {
	t.Parallel()
	c := harness.New(t, harness.Config{})
	rig.WithNBD(c.Nodes)
	for _, n := range c.Nodes {
		n.Start()
		c.WaitJoined()
	}
	c.Format(2)
	c.Dog("vdi", "create", "disk", "8M")
	write := func(n *harness.Node, client string) error {
		return rig.DialNBD(t, n, "disk/client="+client).WriteAt(t.Context(), make([]byte, 4096), 0)
	}
	if err := write(c.Nodes[0], "first"); err != nil {
		t.Fatalf("without locks: %v", err)
	}
	if got := c.Dog("cluster", "lock", "on"); got != "Cluster locks: on\n" {
		t.Errorf("got %q", got)
	}
	wantHolder(t, c, c.Nodes[2], c.Nodes[0], "disk", "nbd unix", true)
	if r := c.RunDog(c.Nodes[1], []byte("dog"), "vdi", "write", "disk"); r.Code != 1 {
		t.Errorf("a second writer with locks on: status %d, %s", r.Code, r.Stderr)
	}
	c.Dog("cluster", "lock", "off")
	if err := write(c.Nodes[1], "second"); err != nil {
		t.Errorf("when locks are off again: %v", err)
	}
}
