package delta

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"sync"
)

// The digest of a block is its GMAC under a key that is drawn for one comparison. Two different
// blocks of 4 KiB then have the same digest with a probability below 2^-119, whatever a guest has
// written. The stored checksums cannot promise that: they have 24 bits, and all blocks that end in
// their own CRC have the same one.

// digestSize is the length of the digest of one block, in bytes.
const digestSize = 16

// MaxDigests bounds the length of the digests of one file, in bytes.
const MaxDigests = maxBlocks * digestSize

// readSize is how much Digests reads at a time. It is a multiple of every block size.
const readSize = 1 << 20

var buffers = sync.Pool{New: func() any { return new([readSize]byte) }}

// A Key selects the hash function of one comparison.
type Key [16]byte

// NewKey returns a random key. The runtime's generator is ChaCha8, so no guest can predict it.
func NewKey() (key Key) {
	binary.LittleEndian.PutUint64(key[:], rand.Uint64())
	binary.LittleEndian.PutUint64(key[8:], rand.Uint64())
	return key
}

// Digests returns the digests of the blocks that c touches in a file of size bytes. The function
// read fills p from an offset of that file.
func Digests(key Key, size uint32, c Chunks, read func(p []byte, off uint32) error) ([]byte, error) {
	s := Survey{Key: key, Size: size, Chunks: c, Suspects: c.Spots()}
	return s.Digests(read, func(off int64) (int64, error) { return off, nil })
}

// A Survey says which digests of a file a comparison needs.
type Survey struct {
	Key    Key
	Size   uint32 // of the file, in bytes
	Chunks Chunks // each block that they touch gets a digest

	// Nobody reads a block without one of these spots. Its digest is blank: it has only zeroes.
	Suspects Spots
}

var blank [digestSize]byte // never written

// Hashed returns the spots of the blocks whose digests are not blank. It ignores s.Suspects.
func (s *Survey) Hashed(digests []byte) (hashed Spots) {
	for b := range s.Chunks.blocks(s.Size) {
		if len(digests) < digestSize {
			break // Differences reports that
		}
		if [digestSize]byte(digests) != blank {
			hashed.Add(s.Size, b)
		}
		digests = digests[digestSize:]
	}
	return hashed
}

// Digests returns the digests of s, in order. The function read fills p from an offset of the file.
// The function skipHole returns the end of the hole at off, or off. Digests reads few blocks of holes.
func (s *Survey) Digests(read func(p []byte, off uint32) error, skipHole func(off int64) (int64, error)) ([]byte, error) {
	block, err := aes.NewCipher(s.Key[:])
	if err != nil {
		return nil, err
	}
	mac, err := cipher.NewGCM(block)
	if err != nil {
		return nil, err
	}
	h := hasher{Survey: s, read: read, skipHole: skipHole, mac: mac, nonce: make([]byte, mac.NonceSize())}
	h.buf = buffers.Get().(*[readSize]byte)
	defer buffers.Put(h.buf)
	digests := make([]byte, 0, s.Chunks.DigestsSize(s.Size))
	for b := range s.Chunks.blocks(s.Size) {
		if digests, err = h.appendDigest(digests, b); err != nil {
			return nil, err
		}
	}
	return digests, nil
}

// A hasher is one call of Survey.Digests.
type hasher struct {
	*Survey
	read     func(p []byte, off uint32) error
	skipHole func(off int64) (int64, error)
	mac      cipher.AEAD
	nonce    []byte
	buf      *[readSize]byte

	ahead   []byte // of buf: the next blocks, if they have been read
	holeEnd int64  // the file has only zeroes from the next block up to here
	zero    []byte // the digest of a block of zeroes, or nil
}

// appendDigest appends the digest of the next block.
func (h *hasher) appendDigest(digests []byte, b Range) (_ []byte, err error) {
	n := b.End - b.Off
	if len(h.ahead) == 0 {
		if !h.Suspects.touch(h.Size, b) {
			return append(digests, blank[:]...), nil
		}
		if h.holeEnd < int64(b.End) {
			if h.holeEnd, err = h.skipHole(int64(b.Off)); err != nil {
				return nil, err
			}
		}
		if h.holeEnd >= int64(b.End) {
			return append(digests, h.ofZeroes(n)...), nil
		}
		if err := h.readAhead(b); err != nil {
			return nil, err
		}
	}
	digests, h.ahead = h.mac.Seal(digests, h.nonce, nil, h.ahead[:n]), h.ahead[n:]
	return digests, nil
}

// ofZeroes returns the digest of n zeroes. Only the last block of a file is shorter than the others.
func (h *hasher) ofZeroes(n uint32) []byte {
	if h.zero == nil || n < blockSize(h.Size) {
		clear(h.buf[:n])
		h.zero = h.mac.Seal(nil, h.nonce, nil, h.buf[:n])
	}
	return h.zero
}

// readAhead reads the block r and the suspect ones that adjoin it. It looks for a hole whenever
// their length has doubled, so it reads no more zeroes than data.
func (h *hasher) readAhead(r Range) error {
	for n := r.End - r.Off; r.End < h.Size && n < readSize; n = r.End - r.Off {
		next := Range{r.End, r.End + min(blockSize(h.Size), h.Size-r.End)}
		if h.Chunks&ChunksOf(h.Size, next.Off, next.End-next.Off) == 0 || !h.Suspects.touch(h.Size, next) {
			break
		}
		if n&(n-1) == 0 {
			if data, err := h.skipHole(int64(next.Off)); err != nil {
				return err
			} else if data >= int64(next.End) {
				h.holeEnd = data
				break
			}
		}
		r.End = next.End
	}
	h.ahead = h.buf[:r.End-r.Off]
	return h.read(h.ahead, r.Off)
}

// DigestsSize returns the length of the Digests of c in a file of size bytes.
func (c Chunks) DigestsSize(size uint32) (n int) {
	for _, r := range c.Ranges(size) {
		n += int((r.End-r.Off-1)/blockSize(size)+1) * digestSize
	}
	return n
}

var errLength = errors.New("the digests are not those of the suspect blocks")

// Differences returns the ranges in which two files of size bytes differ, in order. a and b are
// their Digests of the chunks c under one key.
func Differences(size uint32, c Chunks, a, b []byte) (ranges []Range, err error) {
	if len(a) != len(b) || len(a) != c.DigestsSize(size) {
		return nil, errLength
	}
	for block := range c.blocks(size) {
		if !bytes.Equal(a[:digestSize], b[:digestSize]) {
			ranges = extend(ranges, block)
		}
		a, b = a[digestSize:], b[digestSize:]
	}
	return ranges, nil
}
