package native_test

import (
	"encoding/binary"
	"errors"
	"slices"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
)

// oneNode starts a real node and formats it with C's defaults, but for one copy.
func oneNode(t *testing.T) *nodetest.Cluster {
	t.Helper()
	c := nodetest.New(t, 1)
	c.NoLatency()
	must(t, c.Machines[0].Admin().Control().Format(t.Context(), "plain", proto.ClusterBody{Copies: 1, Flags: proto.ClusterAutoVNodes}))
	c.AwaitRecovery()
	return c
}

// dialNode connects to the first node of c.
func dialNode(t *testing.T, c *nodetest.Cluster) *rpc.Conn {
	t.Helper()
	conn, err := c.Dial(t.Context(), c.Machines[0].Config.Addr.String())
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

func TestEpochsAreListed(t *testing.T) {
	began := time.Now().Unix()
	c := nodetest.New(t, 2)
	c.Format(1)
	c.Machines[1].Stop()
	conn := dialNode(t, c)
	eventually(t, func() bool {
		resp, _ := ask(t, conn, proto.Header{Op: proto.OpGetClusterDefault}, nil, 0)
		return resp.Epoch == 2
	})
	h := proto.Header{Op: proto.OpStatCluster, Body: proto.ClusterBody{Nodes: 2}.Body()}
	resp, data := ask(t, conn, h, nil, 10*proto.EpochRecordSize(2))
	if resp.Result != proto.ResultSuccess || len(data) != 2*proto.EpochRecordSize(2) {
		t.Fatalf("epochs: %v, %d bytes", resp.Result, len(data))
	}
	newest, err1 := proto.DecodeEpochRecord(data, 2)
	older, err2 := proto.DecodeEpochRecord(data[proto.EpochRecordSize(2):], 2)
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	if newest.Epoch != 2 || newest.Ctime != 1 || newest.Store != "plain" || len(newest.Nodes) != 1 || newest.Time.Unix() < older.Time.Unix() {
		t.Errorf("newest %+v", newest)
	}
	if older.Epoch != 1 || older.Ctime != 0 || len(older.Nodes) != 2 || older.Time.Unix() < began {
		t.Errorf("older %+v", older)
	}
	h.Body = proto.ClusterBody{Nodes: 1}.Body()
	if resp, _ = ask(t, conn, h, nil, 10*proto.EpochRecordSize(2)); resp.Result != proto.ResultBufferSmall {
		t.Errorf("with too few slots: %v", resp.Result)
	}
	h.Body = proto.ClusterBody{}.Body()
	resp, data = ask(t, conn, h, nil, 48)
	if rec, err := proto.DecodeEpochRecord(data, 0); err != nil || rec.Epoch != 2 || !rec.Time.IsZero() || len(data) != 48 {
		t.Errorf("without slots: %+v, %v", rec, err)
	}
	waiting := dialClient(t, waitingWorld(t, 3).start(t))
	if resp, data = ask(t, waiting, h, nil, 48); resp.Result != proto.ResultWaitForJoin || len(data) != 48 {
		t.Errorf("while waiting: %v and %d bytes, want the state and the record", resp.Result, len(data))
	}
	get := proto.Header{Op: proto.OpGetEpoch, Body: proto.ObjectBody{TargetEpoch: 1}.Body()}
	_, data = ask(t, conn, get, nil, 1<<20)
	if len(data) != 2*proto.NodeSize+8 || binary.LittleEndian.Uint64(data[2*proto.NodeSize:]) != uint64(older.Time.Unix()) {
		t.Errorf("epoch 1: %d bytes", len(data))
	}
	if resp, _ = ask(t, conn, get, nil, 100); resp.Result != proto.ResultBufferSmall {
		t.Errorf("epoch 1 with little room: %v", resp.Result)
	}
	get.Body = proto.ObjectBody{TargetEpoch: 9}.Body()
	if resp, _ = ask(t, conn, get, nil, 1<<20); resp.Result != proto.ResultNoTag {
		t.Errorf("epoch 9: %v", resp.Result)
	}
}

func TestWhichObjectsExist(t *testing.T) {
	c := oneNode(t)
	conn := dialNode(t, c)
	vid, err := c.Machines[0].Admin().NewVDI(t.Context(), "a", proto.VDIBody{Size: 1 << 30})
	must(t, err)
	ids := []sheep.ObjectID{sheep.DataObject(vid, 0), sheep.DataObject(vid, 7)}
	for _, id := range ids {
		ask(t, conn, proto.Header{Op: proto.OpCreateAndWriteObj, Flags: proto.FlagWrite, Body: proto.ObjectBody{ID: id}.Body()}, nil, 0)
	}
	for id, want := range map[sheep.ObjectID]proto.Result{ids[0]: proto.ResultSuccess, 1: proto.ResultNoObject} {
		if resp, _ := ask(t, conn, proto.Header{Op: proto.OpExist, Body: proto.ObjectBody{ID: id}.Body()}, nil, 0); resp.Result != want {
			t.Errorf("exist %v: %v, want %v", id, resp.Result, want)
		}
	}
	h := proto.Header{Op: proto.OpOIDsExist, Flags: proto.FlagPiggyback}
	if resp, data := ask(t, conn, h, proto.AppendObjectIDs(nil, ids), 16); resp.Result != proto.ResultSuccess || len(data) != 0 {
		t.Errorf("all present: %v, %x", resp.Result, data)
	}
	resp, data := ask(t, conn, h, proto.AppendObjectIDs(nil, []sheep.ObjectID{1, ids[0], 2}), 24)
	if missing, _ := proto.DecodeObjectIDs(data); resp.Result != proto.ResultNoObject || !slices.Equal(missing, []sheep.ObjectID{1, 2}) {
		t.Errorf("some missing: %v, %v", resp.Result, missing)
	}
	list := proto.Header{Op: proto.OpGetObjList}
	if resp, _ = ask(t, conn, list, nil, 23); resp.Result != proto.ResultBufferSmall {
		t.Errorf("list with little room: %v", resp.Result)
	}
	_, data = ask(t, conn, list, nil, 100)
	if got, _ := proto.DecodeObjectIDs(data); !slices.Equal(got, append(ids, sheep.InodeObject(vid))) {
		t.Errorf("list %v", got)
	}
}
