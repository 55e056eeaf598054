package native_test

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/proto"
)

func TestCommandsChangeTheCluster(t *testing.T) {
	w := newWorld(t)
	w.join(t, third, 43, cluster.History{})
	w.join(t, sheep.Node{Addr: netip.MustParseAddrPort("10.0.0.8:7000"), VNodes: 1, Zone: 4}, 44, cluster.History{})
	w.share(t, sheep.ShareInvalidated)
	must(t, w.self.VDITable().SetVDIDeadline(t.Context(), 5, time.Second))
	conn := dialClient(t, w.start(t))

	state := proto.VDIStateBody{Old: 4, New: 6, Copies: 1, SetBitmap: true, BlockShift: 23}
	added := sheep.VDI{ID: 6, Parent: 4, Policy: sheep.Replicated(1), BlockShift: 23}
	v, none := w.self.View(), [32]byte{}
	for _, step := range []struct {
		name string
		op   proto.Opcode
		body [32]byte
		data []byte
		done func() bool
	}{
		{"locks off", proto.OpSetLocks, none, []byte{0, 0, 0, 0},
			func() bool { return v.Settings.Flags == 0 }},
		{"locks on", proto.OpSetLocks, none, []byte{1, 0, 0, 0},
			func() bool { return v.Settings.Flags == cluster.FlagLocks }},
		{"add", proto.OpNotifyVDIAdd, state.Body(), nil,
			func() bool {
				return slices.Contains(w.self.VDITable().VDIs(), added) && w.self.VDITable().UsedBitmap()[0]&(1<<6) != 0
			}},
		{"alter the cluster", proto.OpAlterClusterCopy, proto.ClusterBody{Copies: 1}.Body(), nil,
			func() bool { return v.Settings.Copies == 1 }},
		{"recovery off", proto.OpDisableRecover, none, nil,
			func() bool { return v.RecoveryDisabled }},
		{"recovery on", proto.OpEnableRecover, none, nil,
			func() bool { return !v.RecoveryDisabled }},
		{"coherence", proto.OpInodeCoherence, proto.CoherenceBody{VDI: 5, Validate: true}.Body(), nil,
			func() bool { return w.self.Locks().LockOf(5).Participants[1].State == sheep.ShareShared }},
		{"vnodes", proto.OpSetVNodes, none, []byte{200, 0, 0, 0, 1, 2, 3, 4},
			func() bool { return v.Nodes[v.Self].VNodes == 200 }},
		{"delay of healing", proto.OpSetHealDelay, none, binary.LittleEndian.AppendUint64(nil, 6e10),
			func() bool { return v.HealDelay == time.Minute }},
		{"maintenance", proto.OpMaintainNode, none, order(60e9),
			func() bool {
				return len(v.Maintenance) == 1 && time.Until(v.Maintenance[0].Until).Round(time.Minute) == time.Minute
			}},
		{"drain", proto.OpDrainNode, none, order(1),
			func() bool { return third.In(v.Drained) }},
		{"drain undone", proto.OpDrainNode, none, order(0),
			func() bool { return len(v.Drained) == 0 }},
		{"deadline of the cluster", proto.OpSetDeadline, none, proto.DeadlineOrder{Deadline: 6e10}.Append(nil),
			func() bool { return v.Deadline == time.Minute }},
		{"deadline of a VDI", proto.OpSetDeadline, none, proto.DeadlineOrder{VDI: 5, Deadline: proto.AsCluster}.Append(nil),
			func() bool { return v.DeadlineOf(5) == time.Minute }},
		{"format", proto.OpMakeFS, proto.ClusterBody{Flags: 8}.Body(), []byte("plain\x00"),
			func() bool {
				return v.Epoch == 1 && v.Settings.Copies == 3 && v.Settings.BlockShift == 22 && v.Settings.Flags == 8
			}},
	} {
		if step.done() {
			t.Errorf("%s: the effect is there before the command", step.name)
		}
		resp, _ := ask(t, conn, proto.Header{Op: step.op, Body: step.body}, step.data, 0)
		if v = w.self.View(); resp.Result != proto.ResultSuccess || !step.done() {
			t.Errorf("%s: got %v and view %+v", step.name, resp.Result, v)
		}
	}
	ask(t, conn, proto.Header{Op: proto.OpShutdown}, nil, 0)
	if _, err := w.self.Plans().Plan(t.Context(), sheep.Scope{}, 0, nil); !errors.Is(err, sheep.ErrShutdown) {
		t.Errorf("a plan after SHUTDOWN: got %v, want %v", err, sheep.ErrShutdown)
	}
}

// What an administrator has given up is not done when the majority comes back, which may be hours later.
func TestAnOrderEndsWithItsClient(t *testing.T) {
	for op, data := range map[proto.Opcode][]byte{
		proto.OpMakeFS: []byte("plain"), proto.OpShutdown: nil, proto.OpEnableRecover: nil, proto.OpDisableRecover: nil,
		proto.OpAlterClusterCopy: nil, proto.OpSetVNodes: {200, 0, 0, 0}, proto.OpSetLocks: make([]byte, 4),
		proto.OpSetDeadline: proto.DeadlineOrder{}.Append(nil), proto.OpSetHealDelay: make([]byte, 8),
		proto.OpMaintainNode: order(1), proto.OpDrainNode: order(1), proto.OpForceRecover: nil,
	} {
		t.Run(op.String(), func(t *testing.T) {
			w := newWorld(t)
			if op == proto.OpForceRecover {
				w = waitingWorld(t, 3)
			}
			w.self.driver.minority.Store(true)
			conn := dialClient(t, w.start(t))
			h, payload := proto.Header{Op: op, Version: version(uint8(op))}, [][]byte(nil)
			if data != nil {
				h.Flags, payload = proto.FlagWrite, [][]byte{data}
			}
			conn.Start(h, payload, make([]byte, proto.MaxNodes*proto.NodeSize), func(proto.Response, []byte, error) {})
			eventually(t, func() bool { return w.self.driver.waiting.Load() == 1 })
			conn.Close()
			eventually(t, func() bool { return w.self.driver.waiting.Load() == 0 })
		})
	}
}

func TestForceRecoverWhileWaiting(t *testing.T) {
	w := waitingWorld(t, 3)
	conn := dialClient(t, w.start(t))
	h := proto.Header{Op: proto.OpForceRecover}
	if resp, _ := ask(t, conn, h, nil, 159); resp.Result != proto.ResultInvalid {
		t.Errorf("with little room: %v", resp.Result)
	}
	resp, data := ask(t, conn, h, nil, 491_520)
	if nodes, err := proto.DecodeNodes(data); err != nil || resp.Result != proto.ResultSuccess || len(nodes) != 2 {
		t.Errorf("%v, nodes %v, %v", resp.Result, nodes, err)
	}
	if v := w.self.View(); v.Status != cluster.OK || v.ForcedEpoch != 4 {
		t.Errorf("got status %v and forced epoch %d, want to run in epoch 4", v.Status, v.ForcedEpoch)
	}
}
