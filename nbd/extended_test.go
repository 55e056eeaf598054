package nbd_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/nbd"
	"sheepdog/sheep/base/block"
)

const tib = 1 << 40

// A vast device has 100 TiB, with data in the first GiB and in the last MiB.
type vast struct {
	*memory
	client    atomic.Pointer[block.Client] // the latest
	lasting   bool                         // Zero and Extents take until nobody waits for them
	abandoned atomic.Int64                 // those that have ended so
	zeroed    atomic.Uint64
}

const vastSize = 100 * tib

func (v *vast) Info() nbd.Info { return nbd.Info{Size: vastSize, CheapExtents: true} }

func (v *vast) last(ctx context.Context, n uint64) error {
	if !v.lasting {
		return nil
	}
	v.entered.Add(1)
	client := v.client.Load().Present(n)
	<-client.Done()
	if ctx.Err() == nil {
		v.abandoned.Add(1)
	}
	return context.Cause(client)
}

func (v *vast) Zero(ctx context.Context, off, n uint64, opt block.ZeroOptions) error {
	v.zeroed.Add(n)
	return v.last(ctx, n)
}

func (v *vast) Extents(ctx context.Context, off, n uint64, yield func(uint64, block.Extent) bool) error {
	if err := v.last(ctx, n); err != nil {
		return err
	}
	for _, x := range []struct {
		end   uint64
		state block.Extent
	}{{1 << 30, block.Data}, {vastSize - 1<<20, block.Hole}, {vastSize, block.Shared}} {
		if off < x.end && n > 0 {
			length := min(x.end-off, n)
			if !yield(length, x.state) {
				return nil
			}
			off, n = off+length, n-length
		}
	}
	return nil
}

func (v *vast) Size(context.Context) (uint64, error)           { return vastSize, nil }
func (v *vast) List(context.Context) ([]nbd.Export, error)     { return nil, nil }
func (v *vast) Stat(context.Context, string) (nbd.Info, error) { return v.Info(), nil }

func (v *vast) Open(_ context.Context, _ string, c block.Client) (block.Device, nbd.Info, error) {
	v.client.Store(&c)
	return v, v.Info(), nil
}

func (v *vast) Read(_ context.Context, p []byte, _ uint64) error  { clear(p); return nil }
func (v *vast) Write(context.Context, []byte, uint64, bool) error { return nil }

func TestGoldenExtendedReplies(t *testing.T) {
	m := newMemory(64 << 10)
	m.Write(t.Context(), []byte("sheep"), 4096, true)
	m.states[1] = allocated | shared
	c := serve(t, exports{"a": m}, nbd.Config{}).open(t, "a", extended, "base:allocation", "sheepdog:shared")
	for _, tc := range []struct{ about, sends, wants string }{
		{
			"a read",
			"21e41c71 0000 0000 0102030405060708 0000000000001000 0000000000000005",
			"6e8a278c 0001 0001 0102030405060708 0000000000001000 000000000000000d 0000000000001000 7368656570",
		},
		{
			"a read behind the end",
			"21e41c71 0000 0000 0102030405060708 0000000000010000 0000000000000001",
			"6e8a278c 0001 8001 0102030405060708 0000000000010000 0000000000000006 00000016 0000",
		},
		{
			"a write",
			"21e41c71 0021 0001 0102030405060708 0000000000008000 0000000000000002 aabb",
			"6e8a278c 0001 0000 0102030405060708 0000000000008000 0000000000000000",
		},
		{
			"a write without the flag of its payload, as QEMU sends it",
			"21e41c71 0000 0001 0102030405060708 0000000000008000 0000000000000002 aabb",
			"6e8a278c 0001 0000 0102030405060708 0000000000008000 0000000000000000",
		},
		{
			"a flush",
			"21e41c71 0000 0003 0102030405060708 0000000000000000 0000000000000000",
			"6e8a278c 0001 0000 0102030405060708 0000000000000000 0000000000000000",
		},
		{
			"block status",
			"21e41c71 0000 0007 0102030405060708 0000000000000000 0000000000004000",
			"6e8a278c 0000 0006 0102030405060708 0000000000000000 0000000000000038 00000001 00000003" +
				" 0000000000001000 0000000000000003 0000000000001000 0000000000000000 0000000000002000 0000000000000003" +
				" 6e8a278c 0001 0006 0102030405060708 0000000000000000 0000000000000038 00000002 00000003" +
				" 0000000000001000 0000000000000000 0000000000001000 0000000000000001 0000000000002000 0000000000000000",
		},
		{
			"block status of one context, whose number is in the payload, from 4096 on",
			"21e41c71 0028 0007 0102030405060708 0000000000001000 000000000000000c 0000000000002000 00000002",
			"6e8a278c 0001 0006 0102030405060708 0000000000001000 0000000000000018 00000002 00000001 0000000000001000 0000000000000001",
		},
	} {
		t.Run(tc.about, func(t *testing.T) {
			c.t = t
			c.send(unhex(t, tc.sends))
			c.expect(tc.wants)
		})
	}
	c.t = t
	c.send(unhex(t, "21e41c71 0000 0002 0102030405060708 0000000000000000 0000000000000000"))
	if rest := c.closed(); len(rest) > 0 {
		t.Errorf("DISC is answered with %x", rest)
	}
}

func TestExtendedHeadersAreNegotiated(t *testing.T) {
	const plain, chunks, filter = 0x0d6d, 0x0ded, 0x1ded // flags of the disk
	for _, tc := range []struct {
		name     string
		options  []uint32
		replies  []uint32
		contexts []string
		flags    uint16
	}{
		{"alone", []uint32{optExtended}, []uint32{repACK}, nil, chunks},
		{"with contexts", []uint32{optExtended}, []uint32{repACK}, []string{"base:allocation"}, filter},
		{"after structured replies", []uint32{optStructured, optExtended}, []uint32{repACK, repACK}, nil, chunks},
		{"before structured replies", []uint32{optExtended, optStructured}, []uint32{repACK, errExtended}, []string{"base:allocation"}, filter},
		{"twice", []uint32{optExtended, optExtended}, []uint32{repACK, repACK}, nil, chunks},
		{"not at all", nil, nil, nil, plain},
		{"not, but structured replies", []uint32{optStructured}, []uint32{repACK}, []string{"base:allocation"}, chunks},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := serve(t, twoDisks(), nbd.Config{}).hello(t)
			for i, opt := range tc.options {
				c.option(opt, nil)
				c.reply(opt, tc.replies[i])
			}
			if tc.contexts != nil {
				c.option(optSetMeta, metaAsk("a", tc.contexts...))
				c.reply(optSetMeta, repMeta)
				c.reply(optSetMeta, repACK)
			}
			c.option(optGo, ask("a"))
			if got := binary.BigEndian.Uint16(c.reply(optGo, repInfo)[10:]); got != tc.flags {
				t.Errorf("flags %#x, want %#x", got, tc.flags)
			}
			c.reply(optGo, repACK)
			c.request(cmdRead, 0, 4096, 512)
			if _, err := c.data(4096, 512); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestExportNameAfterExtendedHeadersEndsTheConnection(t *testing.T) {
	c := serve(t, twoDisks(), nbd.Config{}).hello(t)
	c.option(optExtended, nil)
	c.reply(optExtended, repACK)
	c.option(optExportName, []byte("a"))
	if rest := c.closed(); len(rest) > 0 {
		t.Errorf("answered with %x", rest)
	}
}

// TestPayloadsThatNobodyAskedFor has each refused, read, and followed by a request.
func TestPayloadsThatNobodyAskedFor(t *testing.T) {
	id := func(length uint64, ids ...uint32) []byte {
		b := binary.BigEndian.AppendUint64(nil, length)
		for _, id := range ids {
			b = binary.BigEndian.AppendUint32(b, id)
		}
		return b
	}
	for _, tc := range []struct {
		name    string
		cmd     uint16
		off     uint64
		payload []byte
		want    uint32
	}{
		{"both contexts", cmdStatus, 0, id(4096, 2, 1), 0},
		{"one context", cmdStatus, 0, id(4096, 1), 0},
		{"one context beyond the end", cmdStatus, 1 << 20, id(1, 1), eINVAL},
		{"one context of nothing", cmdStatus, 0, id(0, 1), eINVAL},
		{"no context", cmdStatus, 0, id(4096), eINVAL},
		{"a context twice", cmdStatus, 0, id(4096, 1, 1), eINVAL},
		{"context 0", cmdStatus, 0, id(4096, 0), eINVAL},
		{"an unknown context", cmdStatus, 0, id(4096, 3), eINVAL},
		{"a context with a very high number", cmdStatus, 0, id(4096, 1<<32-1), eINVAL},
		{"too many contexts", cmdStatus, 0, id(4096, 1, 2, 1), eINVAL},
		{"half a context", cmdStatus, 0, id(4096, 1, 2)[:14], eINVAL},
		{"less than a length", cmdStatus, 0, []byte{1, 2, 3}, eINVAL},
		{"nothing", cmdStatus, 0, nil, eINVAL},
		{"a read", cmdRead, 0, ramp(512), eINVAL},
		{"a trim", cmdTrim, 0, ramp(100000), eINVAL},
		{"a flush", cmdFlush, 0, ramp(1), eINVAL},
		{"an unknown command", 99, 0, ramp(4096), eINVAL},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := serve(t, twoDisks(), nbd.Config{}).open(t, "a", extended, "base:allocation", "sheepdog:shared")
			c.request(tc.cmd, payloadLen, tc.off, uint64(len(tc.payload)), tc.payload)
			if got := c.answer(tc.off); got != tc.want {
				t.Errorf("answer %d, want %d", got, tc.want)
			}
			c.request(cmdRead, 0, 8, 8)
			if got := c.answer(8); got != 0 {
				t.Errorf("a read afterwards answers %d", got)
			}
		})
	}
}

func TestOnlyChosenContextsCanBeAskedFor(t *testing.T) {
	c := serve(t, twoDisks(), nbd.Config{}).open(t, "a", extended, "sheepdog:shared")
	for id, want := range map[uint32]uint32{1: eINVAL, 2: 0} {
		c.request(cmdStatus, payloadLen, 0, 12, binary.BigEndian.AppendUint64(nil, 4096), u32(id))
		if got := c.answer(0); got != want {
			t.Errorf("context %d: answer %d, want %d", id, got, want)
		}
	}
}

func TestBadExtendedRequestsEndTheConnection(t *testing.T) {
	s := serve(t, twoDisks(), nbd.Config{MaxRequest: 64 << 10})
	for name, bad := range map[string][]byte{
		"a compact header":          append(request(cmdRead, 0, 1, 0, 512), 0, 0, 0, 0),
		"a write of 2⁶⁴-1 bytes":    extended.request(cmdWrite, 0, 1, 0, 1<<64-1),
		"a status payload of 8 EiB": extended.request(cmdStatus, payloadLen, 1, 0, 1<<63),
		"an unknown payload, 4 GiB": extended.request(99, payloadLen, 1, 0, 1<<32),
	} {
		t.Run(name, func(t *testing.T) {
			c := s.open(t, "a", extended)
			c.send(bad)
			if rest := c.closed(); len(rest) > 0 {
				t.Errorf("answered with %x", rest)
			}
		})
	}
}

// TestAWholeDiskInOneRequest asks for 100 TiB at once, and a byte too much.
func TestAWholeDiskInOneRequest(t *testing.T) {
	v := &vast{memory: newMemory(0)}
	c := serve(t, v, nbd.Config{}).open(t, "a", extended, "base:allocation")
	for _, tc := range []struct {
		cmd     uint16
		tooMuch uint32
	}{{cmdTrim, eINVAL}, {cmdZeroes, eNOSPC}, {cmdCache, eINVAL}, {cmdStatus, eINVAL}, {cmdRead, eOVERFLOW}} {
		if tc.cmd != cmdRead {
			c.request(tc.cmd, 0, 0, vastSize)
			if no := c.answer(0); no != 0 {
				t.Errorf("command %d answers %d", tc.cmd, no)
			}
		}
		for _, n := range []uint64{vastSize + 1, 1 << 63, 1<<64 - 1} {
			c.request(tc.cmd, 0, 0, n)
			if no := c.answer(0); no != tc.tooMuch {
				t.Errorf("command %d for %d bytes answers %d, want %d", tc.cmd, n, no, tc.tooMuch)
			}
		}
	}
	if n := v.zeroed.Load(); n != 2*vastSize {
		t.Errorf("%d bytes were zeroed and trimmed, want %d", n, 2*uint64(vastSize))
	}
	c.request(cmdStatus, 0, 4096, vastSize-4096)
	var got []uint64
	for b := c.chunk().data[8:]; len(b) > 0; b = b[8:] {
		got = append(got, binary.BigEndian.Uint64(b))
	}
	if want := []uint64{1<<30 - 4096, 0, vastSize - 1<<30 - 1<<20, 3, 1 << 20, 0}; !slices.Equal(got, want) {
		t.Errorf("extents %v, want %v", got, want)
	}
}

// TestLongRequestsEndWithTheirClient has a client ask for whole disks, and hang up. What
// it had in flight is more than the reader takes, in one case: then it cannot read the end.
func TestLongRequestsEndWithTheirClient(t *testing.T) {
	for _, n := range []int64{1, 700} {
		t.Run(fmt.Sprint(n, " requests"), func(t *testing.T) {
			v := &vast{memory: newMemory(0), lasting: true}
			s := serve(t, v, nbd.Config{})
			c := s.open(t, "a", extended, "base:allocation")
			for i := range n {
				c.request([]uint16{cmdTrim, cmdZeroes, cmdStatus}[i%3], 0, 0, vastSize)
			}
			await(t, "they are under way", func() bool { return v.entered.Load() >= min(n, 256) })
			if n == 1 {
				c.request(cmdRead, 0, 512, 512)
				if no := c.answer(512); no != 0 {
					t.Errorf("a read meanwhile answers %d", no)
				}
			}
			c.Close()
			await(t, "the client is forgotten", func() bool { return s.Stats() == nbd.Stats{} && v.closes.Load() == 1 })
			if got := v.abandoned.Load(); got < min(n, 256) {
				t.Errorf("%d requests were given up, want %d", got, n)
			}
		})
	}
}

// TestLongRequestsDoNotHoldUpTheEnd stops a server that has long requests in flight: one
// beside a flush, or more than the reader takes.
func TestLongRequestsDoNotHoldUpTheEnd(t *testing.T) {
	t.Run("one and a flush", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { endWithLongRequests(t, 1, true) })
	})
	t.Run("700", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { endWithLongRequests(t, 700, false) })
	})
}

func endWithLongRequests(t *testing.T, n int, flush bool) {
	l, v := newPipes(), &vast{memory: newMemory(0), lasting: true}
	s := serveAt(t, v, nbd.Config{}, l)
	c := l.dial(t)
	c.read(18)
	c.send(u32(3))
	c.option(optExtended, nil)
	c.reply(optExtended, repACK)
	c.option(optGo, ask("a"))
	c.reply(optGo, repInfo)
	c.reply(optGo, repACK)
	release := func() {}
	if flush {
		release = v.block()
		c.request(cmdFlush, 0, 0, 0)
	}
	c.send(bytes.Repeat(extended.request(cmdTrim, 0, cookie(512), 512, vastSize-512), n))
	synctest.Wait()
	start := time.Now()
	s.stop()
	synctest.Wait()
	release()
	if flush {
		if no := c.answer(0); no != 0 {
			t.Errorf("the flush answers %d", no)
		}
	}
	if rest := c.closed(); len(rest) > 0 {
		t.Errorf("a trim is answered with %x", rest)
	}
	if err := <-s.done; err != nil || time.Since(start) != 0 {
		t.Errorf("Serve returns %v after %v", err, time.Since(start))
	}
	s.done <- nil
}
