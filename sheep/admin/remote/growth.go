package remote

import (
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// AwaitGrowth returns a connection on which the end of a context does not abandon a request that may
// create or enlarge a VDI. Only the answer, or the end of the connection, ends such a request.
func AwaitGrowth(conn Conn) Conn { return awaiting{conn} }

type awaiting struct{ Conn }

func (a awaiting) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	if grows(h) && ctx.Err() == nil {
		ctx = context.WithoutCancel(ctx)
	}
	return a.Conn.Do(ctx, h, payload, into)
}

func grows(h proto.Header) bool {
	if h.Op == proto.OpWriteObj {
		b := proto.DecodeObjectBody(h.Body)
		return b.ID.Kind() == sheep.KindInode && b.Off < proto.MapOffset
	}
	return h.Op == proto.OpNewVDI || h.Op == proto.OpSnapshotVDI || h.Op == proto.OpOrder
}

func (a awaiting) Done() <-chan struct{} { return endOf(a.Conn) }

// endOf returns a channel that is closed when conn has ended, or nil if conn does not tell.
func endOf(conn Conn) <-chan struct{} {
	if conn, ok := conn.(interface{ Done() <-chan struct{} }); ok {
		return conn.Done()
	}
	return nil
}
