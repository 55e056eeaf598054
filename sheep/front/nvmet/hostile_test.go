package nvmet_test

import (
	"bytes"
	"io"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep/front/nvmet"
	"sheepdog/tests/lib/nvmeclient"
)

// capsule returns the PDU of a command that says that it has n bytes of data, and brings data.
func capsule(cmd nvmeclient.Command, id byte, n int, data []byte, digests bool) []byte {
	le.PutUint32(cmd[32:], uint32(n))
	if cmd[2], cmd[39] = id, 0x5a; data != nil {
		cmd[39] = 0x01
	}
	return bytes.Join(nvmeclient.PDU(4, 0, cmd[:], data, digests), nil)
}

// hostData returns a PDU with n bytes at an offset of the data of a command.
func hostData(id byte, off uint32, n int, digests bool) []byte {
	fields := le.AppendUint32(le.AppendUint32([]byte{id, 0, id, 0}, off), uint32(n))
	return bytes.Join(nvmeclient.PDU(6, 0, append(fields, 0, 0, 0, 0), make([]byte, n), digests), nil)
}

func flip(b []byte, at int) []byte {
	b = slices.Clone(b)
	b[at] ^= 0x40
	return b
}

// A tap keeps what a connection receives.
type tap struct {
	net.Conn
	got *bytes.Buffer
}

func (t tap) Read(p []byte) (int, error) { return io.TeeReader(t.Conn, t.got).Read(p) }

func TestAViolationEndsItsControllerAndNoOther(t *testing.T) {
	write := capsule(nvmeclient.Blocks(0x01, 0, 512), 9, 512, sector, true)
	read := capsule(nvmeclient.Blocks(0x02, 0, 512), 9, 512, nil, true)
	for about, test := range map[string]struct {
		pdu  []byte
		code uint16
	}{
		"an unknown type":         {flip(write, 0), 1},
		"a longer header":         {flip(write, 2), 1},
		"data within the header":  {flip(write, 3), 1},
		"a gigabyte":              {flip(write, 7), 5},
		"a wrong header digest":   {flip(write, 50), 3},
		"no digest":               {capsule(nvmeclient.NewCommand(0, 1), 9, 0, nil, false), 1},
		"data that nobody wants":  {hostData(9, 0, 512, true), 1},
		"more than a queue holds": {bytes.Repeat(read, 129), 2},
	} {
		t.Run(about, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *world) {
				defer close(w.gate("Read"))
				w.options.Digests = true
				other, c, dial := w.connect(), w.connect(), w.options.Dial
				var got bytes.Buffer
				w.options.Dial = func() (net.Conn, error) { conn, err := dial(); return tap{conn, &got}, err }
				q, err := c.AddQueue(w.options, 2)
				is(t, "connect", err, nil)
				synctest.Wait()
				got.Reset()
				q.Conn.Write(test.pdu)
				if !ended(c.Admin) || !ended(c.IO) {
					t.Error("the controller goes on")
				}
				if term := got.Bytes(); len(term) != 24 || term[0] != 3 || le.Uint16(term[8:]) != test.code {
					t.Errorf("got %x, want a termination with the code %d", term, test.code)
				}
				is(t, "another controller", other.Flush(), nil)
				w.with(func() {
					if slices.Contains(w.events, "Claim") {
						t.Error("the write has begun")
					}
				})
			})
		})
	}
}

// A forger changes what a connection sends.
type forger struct {
	net.Conn
	change func([]byte) []byte
}

func (f forger) Write(p []byte) (int, error) {
	_, err := f.Conn.Write(f.change(p))
	return len(p), err
}

// forge connects a host whose I/O queue sends what change returns for each piece of a PDU.
func (w *world) forge(change func([]byte) []byte) *nvmeclient.Controller {
	dial := w.options.Dial
	w.options.Dial = func() (net.Conn, error) { conn, err := dial(); return forger{conn, change}, err }
	return w.connect()
}

func TestAWrongDataDigestFailsOnlyItsCommand(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.options.Digests = true
		c := w.forge(func(p []byte) []byte { return bytes.Replace(p, []byte("ewes"), []byte("rams"), 1) })
		is(t, "in a capsule", c.Write(sector, 0), nvmeclient.Status(0x22))
		is(t, "after R2T", c.Write(append(slices.Clone(sector), make([]byte, 512<<10)...), 0), nvmeclient.Status(0x22))
		is(t, "flush", c.Flush(), nil)
		w.saw("Flush")
	})
}

func TestDataOutsideOfItsCommandIsNotWritten(t *testing.T) {
	for about, change := range map[string]func([]byte) []byte{
		"another offset": func(p []byte) []byte { return flip(p, 13) },
		"another length": func(p []byte) []byte { return flip(flip(p, 6), 18) },
		"none at all":    func([]byte) []byte { return nil },
	} {
		t.Run(about, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *world) {
				c := w.forge(func(p []byte) []byte {
					if len(p) == 24 && p[0] == 6 || len(p) == 32<<10 && about == "none at all" {
						return change(p)
					}
					return p
				})
				is(t, "write", c.Write(make([]byte, 32<<10), 0), nvmeclient.ErrClosed)
				w.saw("Close 0 false")
			})
		})
	}
}

func TestConnectionsWithoutAControllerGiveWayAndTimeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nvmet.Config{MaxConns: 4})
		var last *nvmeclient.Queue
		idle := func(n int) {
			for range n {
				conn, err := w.options.Dial()
				is(t, "dial", err, nil)
				last, err = nvmeclient.Open(conn, false)
				is(t, "open", err, nil)
			}
		}
		idle(10)
		c := w.connect()
		idle(10)
		if time.Sleep(31 * time.Second); !ended(last) {
			t.Error("a connection outlasts the time for Connect")
		}
		is(t, "flush", c.Flush(), nil)
	})
}

// FuzzPDUs sends any bytes as the start of a connection, and on both queues of a controller. The
// server must neither crash nor leave a goroutine or a namespace behind.
func FuzzPDUs(f *testing.F) {
	for _, cmd := range []nvmeclient.Command{
		nvmeclient.Blocks(0x01, 0, 512), nvmeclient.Blocks(0x02, 0, 512), nvmeclient.Blocks(0x08, 0, 512), nvmeclient.NewCommand(0x09, 1, 0, 4),
		nvmeclient.NewCommand(0x02, 1, 0x0c|127<<16), nvmeclient.NewCommand(0x0c, 0), nvmeclient.NewCommand(0x7f, 0, 0, 0x14, 1<<14),
	} {
		f.Add(capsule(cmd, 9, 512, sector, false), []byte(nil))
		f.Add(capsule(cmd, 9, 512, nil, false), hostData(9, 0, 512, false))
	}
	f.Add(capsule(nvmeclient.NewCommand(0x06, 1, 1), 9, 4096, nil, false), append([]byte{0, 0, 128, 0, 128}, make([]byte, 123)...))
	f.Fuzz(func(t *testing.T, first, second []byte) {
		simulate(t, func(t *testing.T, w *world) {
			for _, c := range []net.Conn{w.rawQueue(0), w.rawQueue(1), w.rawQueue(-1)} {
				c.Write(first)
				synctest.Wait()
				c.Write(second)
			}
			synctest.Wait()
			is(t, "Serve", w.stop(), nil)
			if opened, closed := w.count("Open"), w.count("Close 0 false")+w.count("Close 0 true"); opened != closed {
				t.Errorf("%d namespaces were opened, and %d closed", opened, closed)
			}
		})
	})
}

// rawQueue returns the admin queue (0) or the I/O queue (1) of a new controller, whose host no
// longer reads from it, or else a new connection.
func (w *world) rawQueue(id int) net.Conn {
	o, deaf := w.options, make(chan struct{})
	var conns []net.Conn
	o.Dial = func() (net.Conn, error) {
		conn, err := w.options.Dial()
		conns = append(conns, conn)
		if len(conns) == id+1 {
			conn = deafened{conn, deaf}
		}
		return conn, err
	}
	if id < 0 {
		conn, _ := o.Dial()
		return conn
	}
	_, err := nvmeclient.Connect(o)
	is(w.t, "connect", err, nil)
	synctest.Wait()
	close(deaf)
	return conns[id]
}

// A deafened connection drops all that it receives once deaf is closed.
type deafened struct {
	net.Conn
	deaf chan struct{}
}

func (d deafened) Read(p []byte) (int, error) {
	for {
		n, err := d.Conn.Read(p)
		select {
		case <-d.deaf:
			if err != nil {
				return 0, err
			}
		default:
			return n, err
		}
	}
}

func (w *world) count(event string) (n int) {
	w.with(func() { n = len(slices.DeleteFunc(slices.Clone(w.events), func(e string) bool { return e != event })) })
	return n
}
