package erasure_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/base/erasure"
)

// each calls fn for all policies that C Sheepdog has.
func each(t *testing.T, fn func(t *testing.T, p sheep.Policy, c *erasure.Codec)) {
	for _, data := range []uint8{2, 4, 8, 16} {
		for parity := uint8(1); parity <= 15; parity++ {
			p := sheep.Policy{Data: data, Parity: parity}
			t.Run(p.String(), func(t *testing.T) {
				c, err := erasure.New(p)
				if err != nil {
					t.Fatal(err)
				}
				fn(t, p, c)
			})
		}
	}
}

// random returns data, and its strips.
func random(t testing.TB, p sheep.Policy, c *erasure.Codec, stripes int) (data []byte, strips [][]byte) {
	data = make([]byte, stripes*sheep.StripeSize)
	rand.NewChaCha8([32]byte{p.Data, p.Parity}).Read(data)
	strips = room(p, c, len(data))
	if err := c.Encode(strips, data); err != nil {
		t.Fatal(err)
	}
	return data, strips
}

func room(p sheep.Policy, c *erasure.Codec, n int) [][]byte {
	strips := make([][]byte, p.Width())
	for i := range strips {
		strips[i] = make([]byte, c.StripSize(n))
	}
	return strips
}

// TestParityIsThatOfC compares the coefficients with those that C Sheepdog has. They are
// the parity of a stripe whose only data is a 1 at the beginning of one strip.
func TestParityIsThatOfC(t *testing.T) {
	rows := map[uint8][]string{
		2:  {"0302", "0504"},
		4:  {"7740380e", "c7a70d6c", "53026f3f"},
		8:  {"8918d07d92a4f5fe", "36f8d0ce2519fb16", "5fcda3405048f69e"},
		16: {"c53b1f2d4faa83c2616977a6e25f373a", "7d17d71360a9a89dcda37db4ab286d1a"},
	}
	each(t, func(t *testing.T, p sheep.Policy, c *erasure.Codec) {
		strips := room(p, c, sheep.StripeSize)
		for j, want := range rows[p.Data][:min(len(rows[p.Data]), int(p.Parity))] {
			var got []byte
			for i := range int(p.Data) {
				data := make([]byte, sheep.StripeSize)
				data[i*sheep.StripeSize/int(p.Data)] = 1
				if err := c.Encode(strips, data); err != nil {
					t.Fatal(err)
				}
				got = fmt.Appendf(got, "%02x", strips[int(p.Data)+j][0])
			}
			if string(got) != want {
				t.Errorf("parity strip %d has the coefficients %s, want %s", j, got, want)
			}
		}
	})
}

func TestDataIsDealtOutInUnits(t *testing.T) {
	p := sheep.Policy{Data: 4, Parity: 2}
	c, err := erasure.New(p)
	if err != nil {
		t.Fatal(err)
	}
	data, strips := random(t, p, c, 3)
	for x, want := range data {
		strip, at := x%512/128, x/512*128+x%128
		if strips[strip][at] != want {
			t.Fatalf("byte %d of the data is not byte %d of strip %d", x, at, strip)
		}
	}
}

// TestAnyStripsRestoreTheOthers tries all losses of up to three strips, and some of more.
func TestAnyStripsRestoreTheOthers(t *testing.T) {
	each(t, func(t *testing.T, p sheep.Policy, c *erasure.Codec) {
		data, strips := random(t, p, c, 2)
		try := func(lost uint) {
			left := make([][]byte, len(strips))
			for i, strip := range strips {
				if lost>>i&1 == 0 {
					left[i] = strip
				}
			}
			one := rand.IntN(len(strips))
			if bits.OnesCount(lost|1<<one) <= int(p.Parity) {
				others := slices.Clone(left)
				if err := c.Restore(others, one); err != nil || !bytes.Equal(others[one], strips[one]) {
					t.Fatalf("strips %b lost: strip %d is not restored: %v", lost, one, err)
				}
			}
			got := make([]byte, len(data))
			if err := c.Decode(got, left); err != nil || !bytes.Equal(got, data) {
				t.Fatalf("strips %b lost: the data is not restored: %v", lost, err)
			}
		}
		all := uint(1)<<len(strips) - 1
		for a := range strips {
			for b := range strips {
				for d := range strips {
					if lost := uint(1<<a | 1<<b | 1<<d); bits.OnesCount(lost) <= int(p.Parity) && a <= b && b <= d {
						try(lost)
					}
				}
			}
		}
		for range 100 {
			lost := rand.Uint() & all
			for bits.OnesCount(lost) > int(p.Parity) {
				lost &= lost - 1
			}
			try(lost)
		}
	})
}

func TestTooFewStripsAreNotDecoded(t *testing.T) {
	each(t, func(t *testing.T, p sheep.Policy, c *erasure.Codec) {
		data, strips := random(t, p, c, 1)
		clear(strips[:p.Parity+1])
		if err := c.Decode(data, strips); !errors.Is(err, erasure.ErrDamaged) {
			t.Errorf("got %v, want %v", err, erasure.ErrDamaged)
		}
	})
}

func TestTheWrongStripIsFound(t *testing.T) {
	each(t, func(t *testing.T, p sheep.Policy, c *erasure.Codec) {
		_, strips := random(t, p, c, 2)
		if wrong, err := c.Check(strips); wrong != -1 || err != nil {
			t.Errorf("good strips: strip %d, %v", wrong, err)
		}
		for i, strip := range strips {
			want := i
			if p.Parity < 2 {
				want = -1 // any of them may be
			}
			strip[i%len(strip)] ^= 4
			if wrong, err := c.Check(strips); wrong != want || !errors.Is(err, erasure.ErrDamaged) {
				t.Errorf("strip %d is wrong: got %d, %v", i, wrong, err)
			}
			strip[i%len(strip)] ^= 4
		}
	})
}

func TestWhatIsNoErasureCodeIsRefused(t *testing.T) {
	for _, p := range []sheep.Policy{{}, sheep.Replicated(3), {Data: 3, Parity: 1}} {
		if _, err := erasure.New(p); !errors.Is(err, sheep.ErrInvalid) {
			t.Errorf("policy %v: got %v, want %v", p, err, sheep.ErrInvalid)
		}
	}
}

// A disk with four data strips and two parity strips outlives the loss of any two nodes.
func Example() {
	policy := sheep.Policy{Data: 4, Parity: 2}
	codec, err := erasure.New(policy)
	if err != nil {
		panic(err)
	}
	data := bytes.Repeat([]byte("sheepdog"), sheep.StripeSize/8)
	strips := make([][]byte, policy.Width())
	for i := range strips {
		strips[i] = make([]byte, codec.StripSize(len(data)))
	}
	if err := codec.Encode(strips, data); err != nil {
		panic(err)
	}
	strips[0], strips[5] = nil, nil
	restored := make([]byte, len(data))
	err = codec.Decode(restored, strips)
	fmt.Println(string(restored[:8]), err)
	// Output: sheepdog <nil>
}

func Benchmark(b *testing.B) {
	for _, p := range []sheep.Policy{{Data: 2, Parity: 1}, {Data: 4, Parity: 2}, {Data: 8, Parity: 3}, {Data: 16, Parity: 4}} {
		c, err := erasure.New(p)
		if err != nil {
			b.Fatal(err)
		}
		for _, n := range []int{4 << 10, 1 << 20} {
			data, strips := random(b, p, c, n/sheep.StripeSize)
			b.Run(fmt.Sprintf("Encode/%v/%d", p, n), func(b *testing.B) {
				b.SetBytes(int64(n))
				for b.Loop() {
					if err := c.Encode(strips, data); err != nil {
						b.Fatal(err)
					}
				}
			})
			b.Run(fmt.Sprintf("Decode/%v/%d", p, n), func(b *testing.B) {
				b.SetBytes(int64(n))
				for b.Loop() {
					strips[0] = nil
					if err := c.Decode(data, strips); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
