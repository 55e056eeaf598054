package accord

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/clustertest"
	"sheepdog/sheep/cluster/driver/external"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/tier"
)

func TestMain(m *testing.M) {
	os.Exit(clustertest.Main(m, func(server string) cluster.Driver { return New(server, external.Config{}) }))
}

func startServer(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	harness.ImitateAccord(t, l)
	return l.Addr().String()
}

func TestDriver(t *testing.T) {
	cfg := external.Config{}.WithDefaults()
	tier.NotQuick(t)
	clustertest.Drivers(t, clustertest.Suite{Place: startServer, Lease: cfg.Lease(), Expel: cfg.Timeout, Slow: true})
}

// Frames that the real server has exchanged with its second client.
const (
	joined  = "0002000020000000000000000000000000000000000100000000000000000000 0800000001000000010000001000000001000000000000000100000001000000"
	watch   = "000000000e000000000000000000000002000000090000000000000000000000 020000002f0004000000ff000001"
	watched = "0001000008000000000000000000000002000000000000000000000000000000 0400000002000000"
	write   = "000000000f00000000000000000000000c000000000002000400000000000000 030000002f6e000400000005000000"
	created = "000200000f000000000000000000000002000000010002000400000000000000 030000002f6e000400000005000000"
	written = "000100000000000000000000000000000c000000000000000000000000000000"
	left    = "0002000018000000000000000000000000000000000200000000000000000000 080000000100000000000000080000000100000001000000"
	refused = "0001000000000000000000000000000001000000510000000000000000000000"
)

func unhex(s string) []byte {
	b, err := hex.DecodeString(strings.ReplaceAll(s, " ", ""))
	if err != nil {
		panic(err)
	}
	return b
}

func TestRequestsAreTheRecordedOnes(t *testing.T) {
	const prefix = 1 << 24
	got := append(watchRequest(2, "/", prefix|watchAll), writeRequest(12, "/n", []byte{5, 0, 0, 0})...)
	if want := unhex(watch + write); !bytes.Equal(got, want) {
		t.Errorf("got %x, want %x", got, want)
	}
}

func TestTheImitationAnswersAsRecorded(t *testing.T) {
	server := startServer(t)
	first, err := dial(t.Context(), server)
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	conn, err := net.Dial("tcp", server)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(time.Minute))
	conn.Write(unhex(watch + write))
	want := unhex(joined + watched + created + written)
	got := make([]byte, len(want))
	if _, err := io.ReadFull(conn, got); err != nil || !bytes.Equal(got, want) {
		t.Errorf("got %x, %v, want %x", got, err, want)
	}
}

func TestReceive(t *testing.T) {
	for _, tt := range []struct{ name, frames, data, err string }{
		{"only writes are delivered", joined + created + written + left, "05000000", "EOF"},
		{"a refused write is an error", refused + created, "", "0x51"},
		{"a second server is an error", joined[:len(joined)-16] + "0200000000000000" + created, "", "several"},
	} {
		var got []byte
		c := client{in: bufio.NewReader(bytes.NewReader(unhex(tt.frames)))}
		err := c.Receive(t.Context(), func(_ uint32, data []byte) { got = append(got, data...) })
		if !bytes.Equal(got, unhex(tt.data)) || !strings.Contains(err.Error(), tt.err) {
			t.Errorf("%s: got %x, %v, want %s, %s", tt.name, got, err, tt.data, tt.err)
		}
	}
}

func FuzzReadFrame(f *testing.F) {
	f.Add(unhex(joined))
	f.Add(unhex(created))
	f.Fuzz(func(t *testing.T, b []byte) {
		frame, err := readFrame(bytes.NewReader(b))
		if err != nil {
			return
		}
		var body []byte
		for _, arg := range frame.args {
			body = append(le.AppendUint32(body, uint32(len(arg))), arg...)
		}
		if want := b[headerSize:][:le.Uint32(b[4:])]; !bytes.Equal(body, want) {
			t.Errorf("got %x, want %x", body, want)
		}
	})
}
