package journal

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep/store/vfs"
)

// Open opens and verifies the journal in the existing directory dir. With discard it drops
// all records. The owner then calls Replay and Start.
func Open(fs vfs.FS, dir string, cfg Config, discard bool) (*Journal, error) {
	j, err := newJournal(fs, dir, cfg)
	if err != nil {
		return nil, err
	}
	segs, err := openSegments(fs, dir)
	if err == nil {
		err = j.sort(segs, discard)
	}
	if err == nil {
		err = j.check()
	}
	if n := len(j.segs.replaying); err == nil && n > 0 {
		// A killed process leaves records in the page cache. They must be durable before
		// the replay acts on them.
		err = j.segs.replaying[n-1].sync()
	}
	if err != nil {
		for _, s := range segs {
			err = errors.Join(err, s.file.Close())
		}
		return nil, fmt.Errorf("open journal %s: %w", dir, err)
	}
	return j, nil
}

// sort divides the segments into free ones and those to be replayed.
func (j *Journal) sort(segs []*segment, discard bool) error {
	next := uint64(1)
	for _, s := range segs {
		live, seq, err := s.inspect()
		switch {
		case err != nil && !discard:
			return err
		case err != nil:
			s.size = 0 // Start makes another in its place
			j.segs.free = append(j.segs.free, s)
		case !live:
			j.segs.free = append(j.segs.free, s)
		case discard:
			if err := s.end(); err != nil {
				return err
			}
			j.segs.free = append(j.segs.free, s)
		default:
			j.segs.replaying = append(j.segs.replaying, s)
		}
		next = max(next, seq)
	}
	slices.SortFunc(j.segs.replaying, func(a, b *segment) int { return cmp.Compare(a.gen, b.gen) })
	for i, s := range j.segs.replaying {
		if i > 0 && s.gen != j.segs.replaying[i-1].gen+1 {
			return fmt.Errorf("%w: the segment between %s and %s is missing",
				ErrMalformed, j.segs.replaying[i-1].name, s.name)
		}
	}
	j.written.Store(next - 1)
	return nil
}

// check verifies the live segments and finds the last record.
func (j *Journal) check() error {
	var durable uint64
	where := "the journal"
	for i, s := range j.segs.replaying {
		if i > 0 && s.first != j.written.Load()+1 {
			return fmt.Errorf("%w: damage at %s: record %d is missing", ErrMalformed, where, j.written.Load()+1)
		}
		j.written.Store(s.first - 1)
		image, err := j.read(s)
		if err != nil {
			return err
		}
		end, err := s.scan(image, func(h blockHeader, records []byte) error {
			durable = max(durable, h.durable)
			if h.kind == recordBlock {
				j.written.Store(h.first + uint64(h.count) - 1)
			}
			return h.eachRecord(records, func(Record) error { return nil })
		})
		if err != nil {
			return err
		}
		where = fmt.Sprintf("segment %s, offset %d", s.name, end)
		durable = max(durable, s.search(image, end))
	}
	if durable > j.written.Load() {
		return fmt.Errorf("%w: damage at %s: record %d is missing, and records up to %d were durable",
			ErrMalformed, where, j.written.Load()+1, durable)
	}
	return nil
}

// read returns the whole of s, in memory that the next call reuses.
func (j *Journal) read(s *segment) ([]byte, error) {
	j.segs.image = slices.Grow(j.segs.image[:0], int(s.size))[:s.size]
	if _, err := s.file.ReadAt(j.segs.image, 0); err != nil {
		return nil, fmt.Errorf("read segment %s: %w", s.name, err)
	}
	return j.segs.image, nil
}

// scan calls fn with each block before the first broken one, and returns that block's
// offset.
func (s *segment) scan(image []byte, fn func(blockHeader, []byte) error) (end int, err error) {
	next := s.first
	for end = blocksOffset; end < len(image); {
		h, records, ok := decodeBlock(image[end:], s.gen, s.salt)
		if !ok || h.first != next {
			break
		}
		if h.kind == recordBlock {
			next += uint64(h.count)
		}
		if err := fn(h, records); err != nil {
			return end, fmt.Errorf("segment %s, block at offset %d: %w", s.name, end, err)
		}
		end += int(h.length)
	}
	return end, nil
}

// search looks for whole blocks behind the end of the scan and returns the
// highest sequence number that one of them knows to be durable.
func (s *segment) search(image []byte, off int) (durable uint64) {
	for off = (off + 7) &^ 7; off+blockHeaderSize <= len(image); off += 8 {
		if binary.LittleEndian.Uint32(image[off:]) != blockMagic {
			continue
		}
		if h, _, ok := decodeBlock(image[off:], s.gen, s.salt); ok {
			durable = max(durable, h.durable)
		}
	}
	return durable
}

// Replay calls fn with all records in order, the heads of segments included.
// It may be called several times, but only before Start.
func (j *Journal) Replay(fn func(Record) error) error {
	for _, s := range j.segs.replaying {
		image, err := j.read(s)
		if err != nil {
			return err
		}
		_, err = s.scan(image, func(h blockHeader, records []byte) error { return h.eachRecord(records, fn) })
		if err != nil {
			return fmt.Errorf("replay: %w", err)
		}
	}
	return nil
}
