package checksum

import "errors"

// WriteAt implements io.WriterAt. A damaged block stays damaged until one write replaces
// all of it.
func (f *File) WriteAt(p []byte, off int64) (n int, err error) {
	err = f.change(p, off, off+int64(len(p)), func() error {
		n, err = f.File.WriteAt(p, off)
		return err
	})
	return n, err
}

// Punch is WriteAt for n zeroes.
func (f *File) Punch(off, n int64) error {
	return f.change(nil, off, off+n, func() error { return f.File.Punch(off, n) })
}

// change calls write, which puts p between off and end, and updates the checksums. Here and
// below a nil p stands for zeroes.
func (f *File) change(p []byte, off, end int64, write func() error) error {
	if end = min(end, f.size); off >= end {
		return write()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	from, to := f.split(off, end)
	head, headErr := f.patchedSum(p, off, from)
	tail, tailErr := f.patchedSum(skip(p, to-off), to, end)
	if err := errors.Join(headErr, tailErr); err != nil {
		return err
	}
	f.changes.Add(1)
	if err := write(); err != nil {
		f.unset(off, end) // any part of the write may be in the file
		return err
	}
	if off < from {
		f.sums.set(off/f.block, head)
	}
	f.setBlocks(skip(p, from-off), from, to)
	if to < end {
		f.sums.set(to/f.block, tail)
	}
	return nil
}

func skip(p []byte, n int64) []byte {
	if p == nil {
		return nil
	}
	return p[n:]
}

// patchedSum returns the checksum that a block must have once p replaces its part between off
// and end. A damaged block keeps its checksum, or the write would hide the damage.
func (f *File) patchedSum(p []byte, off, end int64) (uint32, error) {
	if off == end {
		return unknown, nil
	}
	buf := scratch.Get().(*[maxBlock]byte)
	defer scratch.Put(buf)
	start, stop := f.blockAt(off)
	block := buf[:stop-start]
	if err := f.readBlocks(block, start, true); errors.Is(err, ErrMismatch) {
		return f.sums.get(off / f.block), nil
	} else if err != nil {
		return unknown, err
	}
	if p == nil {
		p = zeroes[:]
	}
	copy(block[off-start:end-start], p)
	return sum(block), nil
}

// setBlocks records that the whole blocks between off and end hold p.
func (f *File) setBlocks(p []byte, off, end int64) {
	var s uint32
	for at := off; at < end; at += f.block {
		switch n := min(f.block, end-at); {
		case p != nil:
			s = sum(p[at-off:][:n])
		case at == off || n < f.block: // the other blocks of zeroes repeat the first
			s = sum(zeroes[:n])
		}
		f.sums.set(at/f.block, s)
	}
}

func (f *File) unset(off, end int64) {
	if off == 0 && end == f.size {
		f.sums.fill(unknownPage)
		return
	}
	for i := off / f.block; i*f.block < end; i++ {
		f.sums.set(i, unknown)
	}
}

// Reset forgets all checksums. The file is then dirty.
func (f *File) Reset() { f.ResetRange(0, f.size) }

// ResetRange is Reset for the blocks that n bytes at off touch.
func (f *File) ResetRange(off, n int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.changes.Add(1)
	f.unset(off, min(off+n, f.size))
}

// CopySums records that f has got the content of from, a file of the same size, without a write.
func (f *File) CopySums(from *File) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.changes.Add(1)
	for i := range f.sums.len {
		f.sums.set(i, from.sums.get(i))
	}
}
