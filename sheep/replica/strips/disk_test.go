package strips_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
)

const objectSize = 1 << 20 // as nodetest formats clusters

// A disk is an erasure-coded VDI on real nodes. The last machine is a pure gateway.
type disk struct {
	*nodetest.Cluster
	t       *testing.T
	policy  sheep.Policy
	ref     sheep.Ref // of the first object
	gateway *nodetest.Machine
	conn    *rpc.Conn // to the gateway; nil after an error
}

// withDisk runs test in simulated time, on a cluster with so many storage nodes.
func withDisk(t *testing.T, stores int, policy string, test func(*testing.T, *disk), options ...func(*node.Config)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, stores+1, append(options, func(cfg *node.Config) { cfg.Gateway = int(cfg.Zone) == stores })...)
		c.Format(3)
		d := &disk{Cluster: c, t: t, gateway: c.Machines[stores]}
		var err error
		d.policy, err = sheep.ParsePolicy(policy)
		check(t, err)
		body := proto.VDIBody{Size: 16 * objectSize}
		body.Copies, body.CopyPolicy = d.policy.Wire()
		vdi, err := d.gateway.Admin().NewVDI(t.Context(), "coded", body)
		check(t, err)
		d.ref = sheep.Ref{ID: sheep.DataObject(vdi, 0), Size: objectSize}
		test(t, d)
	})
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func noise(seed byte, n int) []byte {
	p := make([]byte, n)
	rand.NewChaCha8([32]byte{seed}).Read(p)
	return p
}

// do runs fn as a client of the gateway, for a simulated minute at most.
func (d *disk) do(fn func(context.Context, *rpc.Objects) error) error {
	ctx, cancel := context.WithTimeout(d.t.Context(), time.Minute)
	defer cancel()
	var err error
	if d.conn == nil {
		if d.conn, err = d.Dial(ctx, d.gateway.Config.Addr.String()); err != nil {
			return err
		}
	}
	if err = fn(ctx, rpc.NewObjects(d.conn)); err != nil {
		d.hangUp()
	}
	return err
}

func (d *disk) hangUp() {
	if d.conn != nil {
		d.conn.Close()
		d.conn = nil
	}
}

func (d *disk) write(w sheep.Write) error {
	return d.do(func(ctx context.Context, o *rpc.Objects) error { return o.Write(ctx, d.ref, &w) })
}

func (d *disk) read() ([]byte, error) {
	p := make([]byte, objectSize)
	return p, d.do(func(ctx context.Context, o *rpc.Objects) error { return o.Read(ctx, d.ref, p, 0) })
}

func (d *disk) remove() error {
	return d.do(func(ctx context.Context, o *rpc.Objects) error { return o.Remove(ctx, d.ref) })
}

// fill creates the object, or replaces it, and returns its content.
func (d *disk) fill(seed byte) []byte {
	d.t.Helper()
	data := noise(seed, objectSize)
	check(d.t, d.write(sheep.Write{Data: data, Create: true, Durable: true}))
	return data
}

func (d *disk) wantContent(want []byte) {
	d.t.Helper()
	got, err := d.read()
	check(d.t, err)
	if !bytes.Equal(got, want) {
		d.t.Fatal("the object has other bytes than it should")
	}
}

// wantRebuilt checks the parity of an object, and compares the strips that needed repair.
func (d *disk) wantRebuilt(id sheep.ObjectID, want uint32) {
	d.t.Helper()
	m, err := d.gateway.Admin().CheckStrips(d.t.Context(), id, d.policy)
	check(d.t, err)
	if m.Result != proto.ResultSuccess || m.Rebuilt != want {
		d.t.Fatalf("the check of %v rebuilt strips %b, want %b: %v %s", id, m.Rebuilt, want, m.Result, m.Reason)
	}
}

// holders returns the running machine that has each strip of the object, or nil.
func (d *disk) holders() []*nodetest.Machine {
	holders := make([]*nodetest.Machine, d.policy.Width())
	for _, m := range d.Machines {
		if m.Running() {
			if label, _, err := m.Store().Strip(d.ref.ID); err == nil {
				holders[label.Index] = m
			}
		}
	}
	return holders
}

// awaitStrips waits until the running machines have n different strips of the object.
func (d *disk) awaitStrips(n int) {
	d.t.Helper()
	d.Until(fmt.Sprint(n, " strips"), func(context.Context) error {
		if got := len(slices.DeleteFunc(d.holders(), func(m *nodetest.Machine) bool { return m == nil })); got != n {
			return fmt.Errorf("there are %d", got)
		}
		return nil
	})
}

func (d *disk) startAll() {
	for _, m := range d.Machines {
		if !m.Running() {
			m.Start()
		}
	}
}

// interrupt begins a request whose messages never reach the machines in cut, and takes the
// power from the cluster. The primary must not be among them. All nodes start again.
func (d *disk) interrupt(cut []*nodetest.Machine, request func() error) {
	d.t.Helper()
	const stall = 500 * time.Millisecond
	for _, m := range cut {
		d.Stall(d.gateway, m, stall)
	}
	answer := make(chan error, 1)
	go func() { answer <- request() }()
	time.Sleep(stall / 2)
	d.PowerCut(nil)
	if <-answer == nil {
		d.t.Fatal("the request was answered, though some strips never got it")
	}
	time.Sleep(stall)
	d.startAll()
	d.AwaitRecovery()
}
