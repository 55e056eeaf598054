package nvmet_test

import (
	"context"
	"fmt"
	"net"
	"testing"

	"sheepdog/sheep/base/block"
	"sheepdog/sheep/front/nvmet"
	"sheepdog/tests/lib/nvmeclient"
)

// An idle namespace does nothing for reads and writes.
type idle struct{ *device }

func (d idle) Admit(context.Context, string, net.Conn) (nvmet.Subsystems, error)   { return d, nil }
func (d idle) Open(context.Context, string, block.Client) (nvmet.Namespace, error) { return d, nil }
func (d idle) Claim(context.Context) (nvmet.Writer, error)                         { return d, nil }
func (idle) Read(context.Context, []byte, uint64) error                            { return nil }
func (idle) Write(context.Context, []byte, uint64, bool) error                     { return nil }
func (idle) Close() error                                                          { return nil }

// BenchmarkCommands shows the time and the allocations of the server alone, one command at a time.
func BenchmarkCommands(b *testing.B) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	go nvmet.NewServer(idle{&device{volume: &volume{data: make([]byte, size)}}}, nvmet.Config{}).Serve(b.Context(), l)
	o := nvmeclient.Options{Host: host, Subsystem: vol, Dial: func() (net.Conn, error) { return net.Dial("tcp", l.Addr().String()) }}
	c, err := nvmeclient.Connect(o)
	if err != nil {
		b.Fatal(err)
	}
	q, err := c.AddBare(b.Context(), o, 2)
	if err != nil {
		b.Fatal(err)
	}
	run := func(name string, command func() error) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if err := command(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
	for _, n := range []int{4096, 1 << 20} {
		run(fmt.Sprint("read ", n), q.Reads(n))
		run(fmt.Sprint("write ", n), q.Writes(0, n))
	}
}
