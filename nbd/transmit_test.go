package nbd_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"syscall"
	"testing"
	"time"

	"sheepdog/nbd"
	"sheepdog/sheep/base/block"
)

// ramp returns n bytes that differ from their neighbours.
func ramp(n int) []byte {
	p := make([]byte, n)
	for i := range p {
		p[i] = byte(i*7 + i>>8)
	}
	return p
}

func TestGoldenReplies(t *testing.T) {
	m := newMemory(64 << 10)
	m.Write(t.Context(), []byte("sheep"), 4096, true)
	m.states[1] = allocated | shared
	s := serve(t, exports{"a": m}, nbd.Config{})

	old := s.open(t, "a", simple)
	old.send(unhex(t, "25609513 0000 0000 0102030405060708 0000000000001000 00000005"))
	old.expect("67446698 00000000 0102030405060708 7368656570")
	old.send(unhex(t, "25609513 0000 0000 0102030405060708 0000000000010000 00000001"))
	old.expect("67446698 00000016 0102030405060708")
	old.send(unhex(t, "25609513 0001 0001 0102030405060708 0000000000000000 00000002 aabb"))
	old.expect("67446698 00000000 0102030405060708")

	c := s.open(t, "a", structured, "base:allocation", "sheepdog:shared")
	c.send(unhex(t, "25609513 0000 0000 0102030405060708 0000000000001000 00000005"))
	c.expect("668e33ef 0001 0001 0102030405060708 0000000d 0000000000001000 7368656570")
	c.send(unhex(t, "25609513 0000 0000 0102030405060708 0000000000010000 00000001"))
	c.expect("668e33ef 0001 8001 0102030405060708 00000006 00000016 0000")
	c.send(unhex(t, "25609513 0000 0007 0102030405060708 0000000000000000 00004000"))
	c.expect("668e33ef 0000 0005 0102030405060708 00000014 00000001 00002000 00000000 00002000 00000003" +
		" 668e33ef 0001 0005 0102030405060708 0000001c 00000002 00001000 00000000 00001000 00000001 00002000 00000000")
	c.send(unhex(t, "25609513 0008 0007 0102030405060708 0000000000000000 00001800"))
	c.expect("668e33ef 0000 0005 0102030405060708 0000000c 00000001 00001800 00000000" +
		" 668e33ef 0001 0005 0102030405060708 0000000c 00000002 00001000 00000000")
	c.send(unhex(t, "25609513 0000 0002 0102030405060708 0000000000000000 00000000"))
	if rest := c.closed(); len(rest) > 0 {
		t.Errorf("DISC is answered with %x", rest)
	}
}

func TestSparseReads(t *testing.T) {
	m := newMemory(256 << 10)
	want := make([]byte, 256<<10)
	copy(want[64<<10:], ramp(4096))
	copy(want[100<<10:], ramp(8192))
	m.Write(t.Context(), want[64<<10:64<<10+4096], 64<<10, true)
	m.Write(t.Context(), want[100<<10:108<<10], 100<<10, true)
	s := serve(t, exports{"a": m}, nbd.Config{})
	for _, tc := range []struct {
		name        string
		off, length int
		flags       uint16
		holes, data int // chunks
	}{
		{"all", 0, 256 << 10, 0, 3, 2},
		{"from within data over a hole", 64<<10 + 100, 40000 - 100, 0, 1, 2},
		{"only a hole", 128 << 10, 64 << 10, 0, 1, 0},
		{"in one piece", 0, 256 << 10, df, 0, 1},
		{"too short to look for holes", 0, 4096, 0, 0, 1},
	} {
		for _, f := range forms[1:] {
			t.Run(fmt.Sprintf("%s, %v", tc.name, f), func(t *testing.T) {
				c := s.open(t, "a", f)
				c.request(cmdRead, tc.flags, uint64(tc.off), uint64(tc.length))
				got := bytes.Repeat([]byte{0xee}, tc.length)
				holes, data := 0, 0
				for done := false; !done; {
					k := c.chunk()
					done = k.flags&1 != 0
					at := binary.BigEndian.Uint64(k.data) - uint64(tc.off)
					switch k.typ {
					case 1:
						data++
						copy(got[at:], k.data[8:])
					case 2:
						holes++
						clear(got[at : at+uint64(binary.BigEndian.Uint32(k.data[8:]))])
					default:
						t.Fatalf("chunk of type %d", k.typ)
					}
				}
				if !bytes.Equal(got, want[tc.off:tc.off+tc.length]) {
					t.Error("wrong data")
				}
				if holes != tc.holes || data != tc.data {
					t.Errorf("%d holes, %d pieces of data, want %d and %d", holes, data, tc.holes, tc.data)
				}
			})
		}
	}
}

// TestTheFirstExtentIsAllThatIsLookedFor asks for one extent of a disk with many.
func TestTheFirstExtentIsAllThatIsLookedFor(t *testing.T) {
	for _, f := range forms[1:] {
		for _, tc := range []struct {
			contexts []string
			yields   int64
		}{
			{[]string{"base:allocation"}, 5},                    // ends where data begins
			{[]string{"sheepdog:shared"}, 9},                    // ends where that is shared
			{[]string{"base:allocation", "sheepdog:shared"}, 9}, // both
		} {
			t.Run(fmt.Sprint(f, tc.contexts), func(t *testing.T) {
				m := newMemory(64 << 20)
				for i := 4; i < len(m.states); i += 2 {
					m.states[i] = allocated
				}
				m.states[8] = allocated | shared
				c := serve(t, exports{"a": m}, nbd.Config{}).open(t, "a", f, tc.contexts...)
				c.request(cmdStatus, reqOne, 0, 64<<20)
				if no := c.answer(0); no != 0 {
					t.Fatalf("block status answers %d", no)
				}
				if n := m.yields.Load(); n != tc.yields {
					t.Errorf("%d extents were looked at, want %d", n, tc.yields)
				}
			})
		}
	}
}

func TestErrorsAreAnswered(t *testing.T) {
	const size, most = 1 << 20, 256 << 10
	for _, tc := range []struct {
		name     string
		disk     string
		cmd      uint16
		flags    uint16
		off      uint64
		length   uint64
		want     uint32 // with replies in chunks
		wantOld  uint32 // without, if it differs
		hasWords bool
	}{
		{name: "read", disk: "a", cmd: cmdRead, off: 5, length: 99},
		{name: "read at the end", disk: "a", cmd: cmdRead, off: size, length: 1, want: eINVAL},
		{name: "read across the end", disk: "a", cmd: cmdRead, off: size - 1, length: 2, want: eINVAL},
		{name: "read where the sum overflows", disk: "a", cmd: cmdRead, off: 1<<64 - 1, length: 2, want: eINVAL},
		{name: "read nothing", disk: "a", cmd: cmdRead, want: eINVAL},
		{name: "read too much", disk: "a", cmd: cmdRead, length: most + 1, want: eOVERFLOW},
		{name: "read in one piece", disk: "a", cmd: cmdRead, flags: df, length: 512, wantOld: eINVAL},
		{name: "read with FUA", disk: "a", cmd: cmdRead, flags: fua, length: 512},
		{name: "read with a flag of zeroes", disk: "a", cmd: cmdRead, flags: noHole, length: 512, want: eINVAL},
		{name: "read with a flag from the future", disk: "a", cmd: cmdRead, flags: 1 << 9, length: 512, want: eINVAL},
		{name: "write", disk: "a", cmd: cmdWrite, off: 5, length: 99},
		{name: "write with FUA", disk: "a", cmd: cmdWrite, flags: fua, off: 5, length: 99},
		{name: "write across the end", disk: "a", cmd: cmdWrite, off: size - 1, length: 2, want: eNOSPC},
		{name: "write nothing", disk: "a", cmd: cmdWrite, want: eINVAL},
		{name: "write too much", disk: "a", cmd: cmdWrite, length: most + 1, want: eINVAL},
		{name: "write to a snapshot", disk: "b", cmd: cmdWrite, length: 512, want: ePERM},
		{name: "write with a bad flag", disk: "a", cmd: cmdWrite, flags: reqOne, length: 512, want: eINVAL},
		{name: "trim", disk: "a", cmd: cmdTrim, length: size},
		{name: "trim across the end", disk: "a", cmd: cmdTrim, off: 1, length: size, want: eINVAL},
		{name: "trim a snapshot", disk: "b", cmd: cmdTrim, length: 512, want: ePERM},
		{name: "trim nothing", disk: "a", cmd: cmdTrim, want: eINVAL},
		{name: "zero with all flags", disk: "a", cmd: cmdZeroes, flags: fua | noHole | fastZero, length: size},
		{name: "zero across the end", disk: "a", cmd: cmdZeroes, off: 1, length: size, want: eNOSPC},
		{name: "zero a snapshot", disk: "b", cmd: cmdZeroes, length: 512, want: ePERM},
		{name: "zero with DF", disk: "a", cmd: cmdZeroes, flags: df, length: 512, want: eINVAL},
		{name: "cache", disk: "a", cmd: cmdCache, length: size},
		{name: "cache across the end", disk: "a", cmd: cmdCache, off: 1, length: size, want: eINVAL},
		{name: "flush", disk: "a", cmd: cmdFlush},
		{name: "flush a snapshot", disk: "b", cmd: cmdFlush},
		{name: "flush with an offset", disk: "a", cmd: cmdFlush, off: 1, want: eINVAL},
		{name: "flush with a length", disk: "a", cmd: cmdFlush, length: 1, want: eINVAL},
		{name: "status not negotiated", disk: "a", cmd: cmdStatus, length: 512, want: eINVAL},
		{name: "resize", disk: "a", cmd: 8, length: 512, want: eINVAL},
		{name: "an unknown command", disk: "a", cmd: 4711, length: 1 << 31, want: eINVAL},
	} {
		for _, f := range forms {
			t.Run(fmt.Sprintf("%s, %v", tc.name, f), func(t *testing.T) {
				e := twoDisks()
				c := serve(t, e, nbd.Config{MaxRequest: most}).open(t, tc.disk, f)
				var payload []byte
				if tc.cmd == cmdWrite {
					payload = ramp(int(tc.length))
				}
				c.request(tc.cmd, tc.flags, tc.off, tc.length, payload)
				want := tc.want
				if f == simple && tc.wantOld != 0 {
					want = tc.wantOld
				}
				got := c.answer(tc.off)
				if got != want {
					t.Errorf("answer %d, want %d", got, want)
				}
				if tc.cmd == cmdRead && got == 0 && f == simple {
					c.read(int(tc.length))
				}
				c.request(cmdRead, 0, 8, 8)
				if got := c.answer(8); got != 0 {
					t.Errorf("a read afterwards answers %d", got)
				}
			})
		}
	}
}

func TestDeviceErrors(t *testing.T) {
	for _, tc := range []struct {
		err  error
		want uint32
	}{
		{syscall.EPERM, ePERM}, {syscall.EACCES, ePERM}, {syscall.EROFS, ePERM},
		{syscall.EIO, eIO}, {syscall.ENOMEM, 12}, {syscall.EINVAL, eINVAL},
		{syscall.ENOSPC, eNOSPC}, {syscall.EDQUOT, eNOSPC}, {syscall.EFBIG, eNOSPC},
		{syscall.EOPNOTSUPP, eNOTSUP},
		{syscall.EOVERFLOW, eIO}, {syscall.ENOENT, eIO}, {io.EOF, eIO},
		{fmt.Errorf("write object 7: %w", syscall.ENOSPC), eNOSPC},
	} {
		for _, f := range forms[1:] {
			t.Run(fmt.Sprintf("%v, %v", tc.err, f), func(t *testing.T) {
				m := newMemory(1 << 20)
				for _, op := range []string{"read", "write", "zero", "flush", "extents"} {
					m.set(op, tc.err)
				}
				c := serve(t, exports{"a": m}, nbd.Config{}).open(t, "a", f, "base:allocation")
				for cmd := range uint16(8) {
					length, payload := uint64(512), []byte(nil)
					switch cmd {
					case cmdDisc, cmdCache:
						continue
					case cmdFlush:
						length = 0
					case cmdWrite:
						payload = make([]byte, 512)
					}
					c.request(cmd, 0, 0, length, payload)
					if got := c.answer(0); got != tc.want {
						t.Errorf("command %d answers %d, want %d", cmd, got, tc.want)
					}
				}
				m.set("flush", nil)
			})
		}
	}
}

func TestZeroModes(t *testing.T) {
	for _, tc := range []struct {
		cmd, flags uint16
		want       block.ZeroOptions
	}{
		{cmdTrim, 0, block.ZeroOptions{Reclaim: true}},
		{cmdTrim, fua, block.ZeroOptions{Reclaim: true, Durable: true}},
		{cmdZeroes, 0, block.ZeroOptions{}},
		{cmdZeroes, fua | noHole, block.ZeroOptions{Durable: true, KeepAllocated: true}},
		{cmdZeroes, fastZero, block.ZeroOptions{Fast: true}},
	} {
		m := newMemory(1 << 20)
		c := serve(t, exports{"a": m}, nbd.Config{}).open(t, "a", simple)
		c.request(tc.cmd, tc.flags, 0, 4096)
		if no := c.simple(0); no != 0 {
			t.Errorf("command %d answers %d", tc.cmd, no)
		}
		if got := *m.lastZero.Load(); got != tc.want {
			t.Errorf("command %d with flags %#x: got %+v, want %+v", tc.cmd, tc.flags, got, tc.want)
		}
	}
}

func TestReadOnlyServer(t *testing.T) {
	c := serve(t, twoDisks(), nbd.Config{ReadOnly: true}).hello(t)
	c.option(optExportName, []byte("a"))
	c.expect("0000000000100000 050f")
	c.request(cmdWrite, 0, 0, 4, []byte("wolf"))
	if no := c.simple(0); no != ePERM {
		t.Errorf("a write answers %d", no)
	}
}

func TestGarbageEndsOnlyItsConnection(t *testing.T) {
	s := serve(t, twoDisks(), nbd.Config{MaxRequest: 64 << 10})
	good := s.open(t, "a", simple)
	for _, garbage := range [][]byte{
		[]byte("GET / HTTP/1.1\r\nHost: sheep\r\n\r\n"),
		request(cmdWrite, 0, 1, 0, 1<<31), // no client means that
	} {
		c := s.open(t, "a", simple)
		c.send(garbage)
		if rest := c.closed(); len(rest) > 0 {
			t.Errorf("garbage is answered with %x", rest)
		}
	}
	good.request(cmdRead, 0, 0, 4)
	if no := good.simple(0); no != 0 {
		t.Errorf("another client's read answers %d", no)
	}
}

func TestRepliesComeAsRequestsComplete(t *testing.T) {
	m := newMemory(1 << 20)
	c := serve(t, exports{"a": m}, nbd.Config{}).open(t, "a", simple)
	release := m.block()
	for i := range 100 {
		c.request(cmdRead, 0, uint64(i), 1)
	}
	await(t, "all reads are under way", func() bool { return m.entered.Load() == 100 })
	c.request(cmdFlush, 0, 9, 0) // refused: it has an offset
	if no := c.simple(9); no != eINVAL {
		t.Errorf("the refused request answers %d", no)
	}
	release()
	seen := map[uint64]bool{}
	for range 100 {
		h := c.read(17)
		seen[binary.BigEndian.Uint64(h[8:])] = true
	}
	if len(seen) != 100 {
		t.Errorf("%d different replies", len(seen))
	}
}

// await polls for a state that nothing announces.
func await(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(10 * time.Second); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("not reached: ", what)
		}
	}
}

// A device that has been quick is trusted to be so again. If it is not, the
// requests behind the slow one must not wait for it.
func TestSlowRequestAmongQuickOnesHoldsUpNoOther(t *testing.T) {
	m := newMemory(1 << 20)
	c := serve(t, exports{"a": m}, nbd.Config{}).open(t, "a", simple)
	for round := range 5 {
		for i := range uint64(200) {
			c.request(cmdRead, 0, i, 1)
			c.simple(i)
			c.read(1)
		}
		release := m.block()
		before := m.entered.Load()
		c.request(cmdRead, 0, 1000, 1)
		c.request(cmdRead, 0, 1001, 1)
		await(t, "both reads are under way", func() bool { return m.entered.Load() == before+2 })
		c.request(cmdRead, 0, 1<<40, 1)
		if no := c.simple(1 << 40); no != eINVAL {
			t.Fatalf("round %d: a bad read answers %d", round, no)
		}
		release()
		for range 2 {
			c.read(17)
		}
	}
}
