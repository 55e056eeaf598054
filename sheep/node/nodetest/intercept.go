package nodetest

import (
	"io"
	"net"
	"net/netip"

	"sheepdog/sheep/rpc/proto"
)

// An Interceptor sees a request on its way from one node to another. The request waits
// until the Interceptor returns, and other requests may overtake it. If the Interceptor
// returns an error, the sender gets that as the answer and the request never arrives.
// Calls are concurrent.
type Interceptor func(from, to netip.AddrPort, h proto.Header) error

// Intercept passes the requests between nodes through fn. It affects only new connections,
// so a test calls it before Format.
func (c *Cluster) Intercept(fn Interceptor) { c.net.interceptor.Store(&fn) }

// intercept returns a connection that leads to server through fn.
func intercept(server net.Conn, r route, fn Interceptor) net.Conn {
	conn, client := net.Pipe()
	toServer, toClient := serialize(server), serialize(client)
	go func() {
		defer server.Close()
		split(client, proto.DecodeHeader, proto.Header.Payload, func(h proto.Header, request []byte) {
			go func() {
				if err := fn(r.from, r.to, h); err != nil {
					toClient(h.Response(h.Epoch, proto.ResultOf(err)).Append(nil))
				} else {
					toServer(request)
				}
			}()
		})
	}()
	go func() {
		defer client.Close()
		dataLen := func(h proto.Response) uint32 { return h.DataLen }
		split(server, proto.DecodeResponse, dataLen, func(_ proto.Response, answer []byte) { toClient(answer) })
	}()
	return conn
}

// split calls each with every whole message of r, until r fails.
func split[H any](r io.Reader, decode func([]byte) (H, error), dataLen func(H) uint32, each func(H, []byte)) {
	for {
		message := make([]byte, proto.HeaderSize)
		if _, err := io.ReadFull(r, message); err != nil {
			return
		}
		h, err := decode(message)
		if err != nil {
			return
		}
		message = append(message, make([]byte, dataLen(h))...)
		if _, err := io.ReadFull(r, message[proto.HeaderSize:]); err != nil {
			return
		}
		each(h, message)
	}
}

// serialize returns a function that writes one message at a time to w. It uses no mutex,
// because the clock of testing/synctest stands still while a goroutine waits for one.
func serialize(w io.Writer) func([]byte) {
	slot := make(chan struct{}, 1)
	return func(message []byte) {
		slot <- struct{}{}
		_, _ = w.Write(message) // the reader of the connection notices its end
		<-slot
	}
}
