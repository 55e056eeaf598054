// Package erasure turns data into strips, and strips back into data.
//
// An object of an erasure-coded VDI is cut into stripes of 512 bytes. A Codec deals the
// bytes of each stripe out to the data strips in equal units, and computes the parity
// strips from these with a Reed-Solomon code. Each strip holds its units of all stripes
// back to back, and lies on a node of its own. Any strips, as many as there are data
// strips, restore the others.
//
// Layout and parity are those of C Sheepdog, byte for byte. The code knows nothing of
// versions: the caller must decode strips of the same writes only.
package erasure

import (
	"errors"
	"fmt"
	"slices"

	"github.com/klauspost/reedsolomon"

	"sheepdog/sheep"
)

// ErrDamaged says that strips do not belong together, or that there are too few of them.
var ErrDamaged = errors.New("strips are damaged")

// A Codec encodes and decodes the strips of one policy. Its methods may be called at the
// same time. Lists of strips have sheep.Policy.Width elements of equal length, the data
// strips first; a strip that is missing is nil.
type Codec struct {
	data int // strips
	unit int // bytes of a stripe in each data strip
	code reedsolomon.Encoder
}

// New returns the codec of p, which must be an erasure code.
func New(p sheep.Policy) (*Codec, error) {
	if !p.Erasure() || sheep.StripeSize%int(p.Data) != 0 {
		return nil, fmt.Errorf("%w: redundancy %v is no erasure code", sheep.ErrInvalid, p)
	}
	d := int(p.Data)
	code, err := reedsolomon.New(d, int(p.Parity), reedsolomon.WithCustomMatrix(parityRows(d, int(p.Parity))),
		reedsolomon.WithMaxGoroutines(1)) // requests already run side by side
	if err != nil {
		return nil, fmt.Errorf("erasure code %v: %w", p, err)
	}
	return &Codec{data: d, unit: sheep.StripeSize / d, code: code}, nil
}

// StripSize returns how many bytes of each strip belong to n bytes of data, which are
// whole stripes.
func (c *Codec) StripSize(n int) int { return n / c.data }

// Stripes returns the whole stripes that the bytes [off, off+n) of an object touch, as
// a range of its bytes.
func Stripes(off, n uint32) (from, to uint32) {
	return off / sheep.StripeSize * sheep.StripeSize, (off + n + sheep.StripeSize - 1) / sheep.StripeSize * sheep.StripeSize
}

// ReadStripes fills p from offset off of an object of size bytes. It calls read once, for
// whole stripes within the object. Bytes past the object's end are zero.
func ReadStripes(p []byte, off, size uint32, read func(p []byte, off uint32) error) error {
	n := min(uint32(len(p)), size-min(off, size))
	clear(p[n:])
	from, to := Stripes(off, n)
	switch n {
	case 0:
		return nil
	case to - from:
		return read(p[:n], off)
	}
	whole := make([]byte, to-from)
	err := read(whole, from)
	copy(p[:n], whole[off-from:])
	return err
}

// Encode fills all strips from data, which is whole stripes. Each strip must have room for
// StripSize(len(data)) bytes.
func (c *Codec) Encode(strips [][]byte, data []byte) error {
	if len(data)%sheep.StripeSize != 0 {
		return fmt.Errorf("%w: %d bytes are not whole stripes", sheep.ErrInvalid, len(data))
	}
	for at := 0; len(data) > 0; at += c.unit {
		for _, strip := range strips[:c.data] {
			data = data[copy(strip[at:at+c.unit], data):]
		}
	}
	return c.failed("encode", c.code.Encode(strips))
}

// Decode fills data, which is whole stripes, from strips. It restores data strips that
// are missing, and leaves them in the list.
func (c *Codec) Decode(data []byte, strips [][]byte) error {
	if err := c.code.ReconstructData(strips); err != nil {
		return c.failed("decode", err)
	}
	for i, strip := range strips[:c.data] {
		if len(strip) != c.StripSize(len(data)) {
			return fmt.Errorf("%w: %d bytes of strip %d for %d bytes of data", sheep.ErrInvalid, len(strip), i, len(data))
		}
	}
	for at := 0; len(data) > 0; at += c.unit {
		for _, strip := range strips[:c.data] {
			data = data[copy(data, strip[at:at+c.unit]):]
		}
	}
	return nil
}

// Restore makes the strip with the number i from others, and puts it into the list.
func (c *Codec) Restore(strips [][]byte, i int) error {
	wanted := make([]bool, len(strips))
	wanted[i] = true
	strips[i] = nil
	return c.failed("restore", c.code.ReconstructSome(strips, wanted))
}

// Check returns nil if the strips that are there belong together. Otherwise it returns
// ErrDamaged, and the index of the wrong strip if only one can be wrong. That needs two
// strips more than the data has; the index is -1 if it is not known.
func (c *Codec) Check(strips [][]byte) (wrong int, err error) {
	if ok, err := c.agree(slices.Clone(strips)); ok || err != nil {
		return -1, c.failed("check", err)
	}
	var candidates []int
	for i := range strips {
		others := slices.Clone(strips)
		others[i] = nil
		if ok, _ := c.agree(others); ok {
			candidates = append(candidates, i)
		}
	}
	if len(candidates) != 1 {
		return -1, ErrDamaged
	}
	return candidates[0], ErrDamaged
}

// agree fills in the missing strips, and reports whether the parity fits the data.
func (c *Codec) agree(strips [][]byte) (bool, error) {
	if err := c.code.Reconstruct(strips); err != nil {
		return false, err
	}
	return c.code.Verify(strips)
}

func (c *Codec) failed(what string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, reedsolomon.ErrTooFewShards):
		return fmt.Errorf("%s strips: %w: fewer than %d are left", what, ErrDamaged, c.data)
	}
	return fmt.Errorf("%s strips: %w: %w", what, sheep.ErrInvalid, err)
}
