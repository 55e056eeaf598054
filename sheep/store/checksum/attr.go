package checksum

import (
	"encoding/binary"
	"hash/crc32"

	"sheepdog/sheep/store/vfs"
)

// attr is the extended attribute that holds the checksums. Integers are little-endian. Any
// other content means that the file has no checksums.
//
//	offset  size  field
//	     0     4  CRC-32C of the bytes from 4 on
//	     4     4  era
//	     8     4  size of the file
//	    12     –  3 bytes for each block: its checksum, or 0
const (
	attr       = "user.sheep.sums"
	headerSize = 12
	sumSize    = 3
)

// Open returns the File for an existing file of size bytes. It ignores checksums that were
// saved in another era. So the owner voids the checksums of all files by changing the era.
func Open(file vfs.File, size, era uint32) (*File, error) {
	b, err := file.Attr(attr)
	if err != nil {
		return nil, err
	}
	f, le := newFile(file, size, era), binary.LittleEndian
	if len(b) != headerSize+sumSize*int(f.sums.len) || le.Uint32(b) != crc32.Checksum(b[4:], castagnoli) ||
		le.Uint32(b[4:]) != era || le.Uint32(b[8:]) != size {
		f.sums.fill(unknownPage)
		return f, nil
	}
	for i := range f.sums.len {
		s := b[headerSize+sumSize*i:]
		f.sums.set(i, uint32(s[0])|uint32(s[1])<<8|uint32(s[2])<<16)
	}
	return f, nil
}

// encode returns the attribute and the number of changes that it reflects.
func (f *File) encode() (b []byte, changes uint64) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	le := binary.LittleEndian
	b = make([]byte, 4, headerSize+sumSize*int(f.sums.len))
	b = le.AppendUint32(le.AppendUint32(b, f.era), uint32(f.size))
	for i := range f.sums.len {
		s := f.sums.get(i)
		b = append(b, byte(s), byte(s>>8), byte(s>>16))
	}
	le.PutUint32(b, crc32.Checksum(b[4:], castagnoli))
	return b, f.changes.Load()
}

// Save writes the checksums to the attribute, and the next Sync makes them durable. If the
// file system refuses them, Save leaves the file without saved checksums. It fails only if
// outdated ones may remain.
func (f *File) Save() error {
	f.saving.Lock()
	defer f.saving.Unlock()
	b, changes := f.encode()
	if f.SetAttr(attr, b) != nil {
		old, err := f.Attr(attr)
		if len(old) > 1 {
			err = f.SetAttr(attr, []byte{0})
		}
		if err != nil {
			return err
		}
	}
	f.saved.Store(changes)
	return nil
}

// Sync implements vfs.File.
func (f *File) Sync() error {
	saved := f.saved.Load()
	if err := f.File.Sync(); err != nil {
		return err
	}
	f.saving.Lock()
	defer f.saving.Unlock()
	f.synced.Store(max(f.synced.Load(), saved))
	return nil
}

// Dirty reports whether the file needs a Save and a Sync before it is closed.
func (f *File) Dirty() bool { return f.synced.Load() != f.changes.Load() }

// Saved reports whether the result of a Save waits for a Sync.
func (f *File) Saved() bool { return f.saved.Load() > f.synced.Load() }
