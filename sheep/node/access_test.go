package node_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/auth/authtest"
	"sheepdog/sheep/rpc/peer"
	"sheepdog/sheep/rpc/proto"
)

// closedCluster returns two formatted nodes with one key.
func closedCluster(t *testing.T) (*nodetest.Cluster, *auth.Keyring) {
	policy := auth.Policy{Keys: authtest.NewKeyring(t)}
	c := nodetest.New(t, 2, func(cfg *node.Config) { cfg.Access = policy })
	c.Format(2)
	return c, policy.Keys
}

// FuzzHelloThenRequests sends any peer request to a real node after the proof of the key and HELLO.
// The node must not crash or hang, and must go on serving.
func FuzzHelloThenRequests(f *testing.F) {
	for op := proto.OpHello; op <= proto.OpPeerStrip; op++ {
		if least, _ := op.Role(); least == sheep.RoleNode {
			body := proto.PeerBody{ID: sheep.DataObject(1, 0), Len: 8, Size: 1 << 20, Copies: 2, Bits: proto.PeerCreate}.Body()
			f.Add(uint8(op), uint32(1), body[:], []byte{})
			f.Add(uint8(op), uint32(1), body[:], make([]byte, 64))
		}
	}
	f.Fuzz(func(t *testing.T, code uint8, epoch uint32, body, data []byte) {
		h := proto.Header{Version: proto.Opcode(code).Version(), Op: proto.Opcode(code), Epoch: sheep.Epoch(epoch)}
		if least, _ := h.Op.Role(); least != sheep.RoleNode {
			return
		}
		copy(h.Body[:], body)
		synctest.Test(t, func(t *testing.T) {
			c, keys := closedCluster(t)
			other := c.View().Members[1]
			hello := proto.Hello{Version: proto.PeerVersion, Incarnation: other.Incarnation, Node: other.Node}
			pool := peer.NewPool(hello, peer.PoolConfig{Keys: keys, Dial: c.DialRaw})
			defer pool.Close()
			conn, err := pool.Conn(t.Context(), c.Machines[0].Config.Addr)
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second) // a request may wait for its epoch
			defer cancel()
			for range 2 { // the second request meets what the first has left
				conn.Do(ctx, h, data, make([]byte, 4096))
			}
			c.AwaitRecovery()
		})
	})
}
