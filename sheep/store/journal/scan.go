package journal

import (
	"fmt"
	"slices"
)

// Written returns the sequence number of the newest record in the segments. Unlike Last it
// is valid before Start.
func (j *Journal) Written() uint64 { return j.written.Load() }

// Scan calls fn in order with the sequenced records up to upTo that the journal still has.
// Config.Checkpoint may call it with its own argument. Any other caller must have waited for
// upTo, and must keep others from appending.
func (j *Journal) Scan(upTo uint64, fn func(Record)) error {
	j.scanning.Lock()
	defer j.scanning.Unlock()
	j.segs.Lock()
	segs := slices.Concat(j.segs.replaying, j.segs.closed)
	j.segs.Unlock()
	if n := len(segs); (n == 0 || segs[n-1].last < upTo) && j.head.cur != nil {
		segs = append(segs, j.head.cur)
	}
	var image []byte
	for _, s := range segs {
		if s.first > upTo {
			break
		}
		image = slices.Grow(image[:0], int(s.size))[:s.size]
		if _, err := s.file.ReadAt(image, 0); err != nil {
			return fmt.Errorf("read segment %s: %w", s.name, err)
		}
		_, err := s.scan(image, func(h blockHeader, records []byte) error {
			return h.eachRecord(records, func(r Record) error {
				if r.Seq != 0 && r.Seq <= upTo {
					fn(r)
				}
				return nil
			})
		})
		if err != nil {
			return err
		}
	}
	return nil
}
