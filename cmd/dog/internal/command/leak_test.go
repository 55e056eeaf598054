package command_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"sheepdog/cmd/dog/internal/command"
	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// checkLeaks runs dog cluster check with further options. during happens while
// dog waits for its second look, if it does.
func checkLeaks(t *testing.T, c *cluster, stdin string, during func(), options ...string) result {
	t.Helper()
	return runEnv(t, c, command.Env{
		Args: append([]string{"cluster", "check"}, options...), Stdin: strings.NewReader(stdin),
		Pause: func(context.Context, time.Duration) error {
			during()
			return nil
		},
	})
}

func nothing() {}

const (
	testVDI  sheep.VDIID = 0x7c2b25
	checked              = "fix vdi test\nfinish check&repair test\n"
	hint                 = "'dog cluster check --sweep' removes leaked objects\n"
	question             = "    __\n   ()'`;\n   /\\|`\n  /  |   Caution! Removed objects cannot be restored.\n" +
		"(/_)_|_  Are you sure you want to continue? [yes/no]: "
)

func found(ids ...sheep.ObjectID) string {
	var b strings.Builder
	for _, id := range ids {
		fmt.Fprintf(&b, "leaked object %v\n", id)
	}
	fmt.Fprintf(&b, "found %d leaked object(s), which no VDI refers to\n", len(ids))
	return b.String()
}

func removed(ids ...sheep.ObjectID) string {
	var b strings.Builder
	for _, id := range ids {
		fmt.Fprintf(&b, "removed object %v\n", id)
	}
	return b.String()
}

// enter writes into the map of the VDI, at all copies of the inode.
func enter(c *cluster, vdi, owner sheep.VDIID, index uint32) {
	id := sheep.InodeObject(vdi)
	for _, at := range c.holders(id, 3) {
		slot := binary.LittleEndian.AppendUint32(nil, uint32(owner))
		c.Machines[at].WriteCopy(id, 1, sheep.Write{Off: proto.MapOffset + proto.MapEntrySize*index, Data: slot})
	}
}

// has reports whether a node has the object.
func has(c *cluster, id sheep.ObjectID) bool {
	for i := range 4 {
		if c.Machines[i].Store().Has(id) {
			return true
		}
	}
	return false
}

func TestCheckFindsLeaks(t *testing.T) {
	t.Parallel()
	used := sheep.DataObject(testVDI, 0)
	leak := sheep.DataObject(testVDI, 1)
	stranger := sheep.VDIID(0x123456)
	for _, test := range []struct {
		name string
		put  []sheep.ObjectID
		want []sheep.ObjectID
	}{
		{"nothing leaks", nil, nil},
		{"a data object that is in no map", []sheep.ObjectID{leak}, []sheep.ObjectID{leak}},
		{"the ledger of an object that is in a map is kept", []sheep.ObjectID{used.Ledger()}, nil},
		{"the ledger of an object that is in no map", []sheep.ObjectID{leak.Ledger()}, []sheep.ObjectID{leak.Ledger()}},
		{"an object and its ledger", []sheep.ObjectID{leak.Ledger(), leak}, []sheep.ObjectID{leak, leak.Ledger()}},
		{"the saved state of an image is kept", []sheep.ObjectID{sheep.VMStateObject(testVDI, 3)}, nil},
		{"attributes and inodes are kept", []sheep.ObjectID{sheep.AttrObject(stranger, 1), sheep.InodeObject(stranger)}, nil},
	} {
		simulateCase(t, test.name, func(t *testing.T) {
			c, _, _ := damaged(t)
			for _, id := range test.put {
				c.put(id)
			}
			want := result{stdout: checked}
			if len(test.want) > 0 {
				want = result{stdout: checked + found(test.want...), stderr: hint, status: 1}
			}
			wantResult(t, checkLeaks(t, c, "", nothing), want)
			for _, id := range test.put {
				if !has(c, id) {
					t.Errorf("object %v was removed by a check that was not asked to", id)
				}
			}
			if len(test.want) == 0 {
				return
			}
			wantResult(t, checkLeaks(t, c, "", nothing, "--sweep", "-f"),
				result{stdout: checked + found(test.want...) + removed(test.want...)})
			wantResult(t, checkLeaks(t, c, "", nothing), result{stdout: checked})
			if !has(c, used) {
				t.Error("the object of the image was removed")
			}
		})
	}
}

// A gateway removes no object of a VDI that it does not know: it cannot tell the holders.
func TestSweepReportsObjectsOfAnUnknownVDI(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _, _ := damaged(t)
		ids := []sheep.ObjectID{sheep.DataObject(0x123456, 7), sheep.VMStateObject(0x123456, 3)}
		want := result{stdout: checked + found(ids...), status: 1}
		for _, id := range ids {
			c.put(id)
			want.stderr += "object " + id.String() + " is still on a node that should not have it\n"
		}
		wantResult(t, checkLeaks(t, c, "", nothing, "--sweep", "-f"), want)
	})
}

func TestSweepOfDeletedVDI(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, id, _ := damaged(t)
		mustRun(t, c, "", "vdi", "delete", "test")
		if has(c, id) {
			t.Fatal("the object was not deleted with its image")
		}
		state := sheep.VMStateObject(testVDI, 0)
		c.put(id)
		c.put(state)
		wantResult(t, checkLeaks(t, c, "", nothing, "--sweep", "--force"), result{stdout: found(id, state) + removed(id, state)})
	})
}

// TestSweepOfHalfDeletedVDI is about a VDI whose deletion ended with the daemons:
// it has no name any more, but still a map.
func TestSweepOfHalfDeletedVDI(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, id, _ := damaged(t)
		mustRun(t, c, "", "vdi", "delete", "test")
		c.put(id)
		enter(c, testVDI, testVDI, 0)
		wantResult(t, checkLeaks(t, c, "", nothing, "--sweep", "--force"), result{stdout: found(id) + removed(id)})
	})
}

func TestSweepSparesWhatOthersShare(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, id, _ := damaged(t)
		mustRun(t, c, "", "vdi", "snapshot", "-s", "one", "test")
		mustRun(t, c, "", "vdi", "clone", "-s", "one", "test", "clone")
		mustRun(t, c, "", "vdi", "delete", "-s", "one", "test")
		mustRun(t, c, "", "vdi", "delete", "test")
		r := checkLeaks(t, c, "", nothing, "--sweep", "-f")
		wantResult(t, r, result{stdout: "fix vdi clone\nfinish check&repair clone\n"})
		if !has(c, id) {
			t.Error("the object of a deleted snapshot that a clone uses was removed")
		}
	})
}

func TestSweepAsks(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _, _ := damaged(t)
		id := sheep.DataObject(testVDI, 1)
		c.put(id)
		wantResult(t, checkLeaks(t, c, "no\n", nothing, "--sweep"),
			result{stdout: checked + found(id) + question, stderr: "Aborted: nothing was changed\n", status: 1})
		if !has(c, id) {
			t.Error("the object was removed though the answer was no")
		}
		wantResult(t, checkLeaks(t, c, "yes\n", nothing, "--sweep"), result{stdout: checked + found(id) + question + removed(id)})
	})
}

func TestObjectsInTheMakingAreNoLeaks(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _, _ := damaged(t)
		id := sheep.DataObject(testVDI, 1)
		c.put(id)
		paused := false
		r := checkLeaks(t, c, "", func() {
			paused = true
			enter(c, testVDI, testVDI, 1)
		}, "--sweep", "-f")
		wantResult(t, r, result{stdout: checked})
		if !paused || !has(c, id) {
			t.Errorf("second look %v, object still there %v, want both", paused, has(c, id))
		}
	})
}

// A slowAnswer is read only after an object was entered into the map.
type slowAnswer struct {
	io.Reader
	before func()
}

func (a slowAnswer) Read(p []byte) (int, error) {
	a.before()
	return a.Reader.Read(p)
}

func TestSweepLooksAgainAfterTheQuestion(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _, _ := damaged(t)
		id := sheep.DataObject(testVDI, 1)
		c.put(id)
		r := runEnv(t, c, command.Env{
			Args:  []string{"cluster", "check", "--sweep"},
			Stdin: slowAnswer{strings.NewReader("yes\n"), func() { enter(c, testVDI, testVDI, 1) }},
			Pause: func(context.Context, time.Duration) error { return nil },
		})
		wantResult(t, r, result{stdout: checked + found(id) + question})
		if !has(c, id) {
			t.Error("an object that was entered into the map during the question was removed")
		}
	})
}

func TestSweepLeavesOpenImagesAlone(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 4, 3, proto.ClusterLock)
		mustRun(t, c, "", "vdi", "create", "test", "10M")
		id := sheep.DataObject(testVDI, 1)
		c.put(id)
		lock(t, c, "test", 7000, proto.LockNormal)
		wantResult(t, checkLeaks(t, c, "", nothing, "--sweep", "-f"), result{
			stdout: checked + found(id), stderr: "failed to remove object " + id.String() + ": somebody has its volume open\n", status: 1})
		if !has(c, id) {
			t.Error("the object of an open image was removed")
		}
	})
}

func TestNothingIsSweptWithoutProof(t *testing.T) {
	t.Parallel()
	const unproven = "Leaked objects cannot be told from others: "
	for _, test := range []struct {
		name   string
		spoil  func(*cluster)
		stderr string // the end of it
	}{
		{"an inode is lost", func(c *cluster) {
			for i := range 4 {
				c.Machines[i].DropCopy(sheep.InodeObject(testVDI))
			}
		}, unproven + "object 807c2b2500000000 cannot be read: No object found\n"},
		{"a node does not list its objects", func(c *cluster) { c.fail(proto.OpGetObjList, proto.ResultIO) },
			unproven + "the objects of node 127.0.0.1:7000 cannot be listed: I/O error\n"},
		{"a node does not answer", func(c *cluster) { c.cutOff(3) },
			unproven + "the objects of node 127.0.0.1:7003 cannot be listed: I/O error\n"},
		{"a node does not say what it has", func(c *cluster) { c.fail(proto.OpOIDsExist, proto.ResultIO) },
			unproven + "node 127.0.0.1:7000 does not say which objects it has: I/O error\n"},
		{"the policies are unknown", func(c *cluster) { c.fail(proto.OpGetVDICopies, proto.ResultIO) },
			"Failed to get the states of the VDIs: I/O error\n"},
		{"an image is damaged", func(c *cluster) {
			at := c.holders(sheep.DataObject(testVDI, 0), 3)
			c.diverge(at[0], sheep.DataObject(testVDI, 0), 1)
			c.diverge(at[1], sheep.DataObject(testVDI, 0), 2)
		}, "Nothing is removed while VDIs are damaged\n"},
	} {
		simulateCase(t, test.name, func(t *testing.T) {
			c, _, _ := damaged(t)
			id := sheep.DataObject(testVDI, 1)
			c.put(id)
			test.spoil(c)
			r := checkLeaks(t, c, "", nothing, "--sweep", "-f")
			if !strings.HasSuffix(r.stderr, test.stderr) || r.status != 1 {
				t.Errorf("got %+v, want status 1 and the message %q", r, test.stderr)
			}
			if strings.Contains(r.stdout, "removed object") || !has(c, id) {
				t.Errorf("an object was removed: %+v", r)
			}
		})
	}
}

func TestSweepTellsWhatItCannotRemove(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _, _ := damaged(t)
		id := sheep.DataObject(testVDI, 1)
		c.put(id)
		c.fail(proto.OpRemoveObj, proto.ResultIO)
		wantResult(t, checkLeaks(t, c, "", nothing, "--sweep", "-f"), result{
			stdout: checked + found(id), stderr: "failed to remove object " + id.String() + ": I/O error\n", status: 1})

		c, _, _ = damaged(t)
		for i := range 4 {
			c.Machines[i].WriteCopy(id, 1, sheep.Write{Create: true})
		}
		wantResult(t, checkLeaks(t, c, "", nothing, "--sweep", "-f"), result{
			stdout: checked + found(id) + removed(id),
			stderr: "object " + id.String() + " is still on a node that should not have it\n", status: 1})
	})
}

func TestLongListsOfObjects(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _, _ := damaged(t)
		var want []sheep.ObjectID
		for i := range uint32(8200) { // the first request has room for 8192
			id := sheep.DataObject(testVDI, 100+i)
			want = append(want, id)
			c.Machines[0].WriteCopy(id, 1, sheep.Write{Create: true})
		}
		r := checkLeaks(t, c, "", nothing)
		wantResult(t, r, result{stdout: checked + found(want...), stderr: hint, status: 1})
	})
}

func TestInterruptedCheckRemovesNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _, _ := damaged(t)
		id := sheep.DataObject(testVDI, 1)
		c.put(id)
		r := runEnv(t, c, command.Env{
			Args:  []string{"cluster", "check", "--sweep", "-f"},
			Pause: func(context.Context, time.Duration) error { return errors.New("woken") },
		})
		if r.status != 1 || !has(c, id) {
			t.Errorf("got %+v, object still there %v, want status 1 and the object", r, has(c, id))
		}
	})
}

func TestNothingIsSweptWhileTheLocksAreUnknown(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _, _ := damaged(t)
		id := sheep.DataObject(testVDI, 1)
		c.put(id)
		r := checkLeaks(t, c, "", func() { c.fail(proto.OpGetVDICopies, proto.ResultIO) }, "--sweep", "-f")
		if !strings.HasSuffix(r.stderr, "locks cannot be listed: I/O error\n") || r.status != 1 || !has(c, id) {
			t.Errorf("got %+v, want a refusal", r)
		}
	})
}
