package sheep

import (
	"fmt"
	"time"
)

// A Limit bounds the I/O of all clients of a disk together. The zero Limit is none.
type Limit struct {
	IOPS      uint64        `json:"iops"`      // requests a second; 0 does not limit
	Bandwidth uint64        `json:"bandwidth"` // bytes a second; 0 does not limit
	Burst     time.Duration `json:"burst"`     // an idle disk saves up the I/O of this long
}

// The bounds of a Limit.
const (
	maxIOPS      = 1_000_000
	minBandwidth = 4 << 10
	maxBandwidth = 64 << 30
	minBurst     = 100 * time.Millisecond
	maxBurst     = time.Hour
)

// Check returns an error that matches ErrInvalid if a field is out of its bounds.
func (l Limit) Check() error {
	switch {
	case l == Limit{}:
	case l.IOPS == 0 && l.Bandwidth == 0:
		return fmt.Errorf("%w: a burst needs a limit of IOPS or of bandwidth", ErrInvalid)
	case l.IOPS > maxIOPS:
		return fmt.Errorf("%w: the IOPS must not exceed %d", ErrInvalid, maxIOPS)
	case l.Bandwidth != 0 && (l.Bandwidth < minBandwidth || l.Bandwidth > maxBandwidth):
		return fmt.Errorf("%w: the bandwidth must be between %dK and %dG", ErrInvalid, minBandwidth>>10, maxBandwidth>>30)
	case l.Burst < minBurst || l.Burst > maxBurst:
		return fmt.Errorf("%w: the burst must be between %v and %.0fh", ErrInvalid, minBurst, maxBurst.Hours())
	}
	return nil
}

// Tokens are an amount of I/O, measured by the time in which a Limit allows it. One request
// is 10 ms under a limit of 100 IOPS.
type Tokens struct{ IOPS, Bandwidth time.Duration }

// Cost returns the tokens for one request of n bytes.
func (l Limit) Cost(n uint32) (t Tokens) {
	if l.IOPS != 0 {
		t.IOPS = time.Second / time.Duration(l.IOPS)
	}
	if l.Bandwidth != 0 {
		t.Bandwidth = time.Duration(n) * time.Second / time.Duration(l.Bandwidth)
	}
	return t
}
