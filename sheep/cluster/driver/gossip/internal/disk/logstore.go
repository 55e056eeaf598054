package disk

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep"
)

var (
	be = binary.BigEndian // keys: bbolt sorts bytes
	le = binary.LittleEndian
)

// The buckets of the database, as disks have them.
const (
	logBucket    = "log"    // Raft's entries, by index
	stableBucket = "stable" // Raft's term and vote
	selfBucket   = "self"   // what this node knows of itself and its peers
)

// errCorrupt reports a corrupt entry on the disk.
var errCorrupt = errors.New("checksum of a log entry does not match")

// A logStore keeps Raft's log and state in a database.
type logStore struct {
	db      Database
	clock   func() int64 // see Config.Clock
	storing atomic.Int64 // since when Raft waits for entries to be stored; 0 if it does not
}

var (
	_ raft.LogStore    = (*logStore)(nil)
	_ raft.StableStore = (*logStore)(nil)
)

// FirstIndex implements raft.LogStore.
func (s *logStore) FirstIndex() (uint64, error) {
	first, _, err := s.db.Bounds(logBucket)
	return indexOf(first), err
}

// LastIndex implements raft.LogStore.
func (s *logStore) LastIndex() (uint64, error) {
	_, last, err := s.db.Bounds(logBucket)
	return indexOf(last), err
}

func keyOf(index uint64) []byte { return be.AppendUint64(nil, index) }

// indexOf is the inverse of keyOf. It returns 0 for nil.
func indexOf(key []byte) uint64 {
	if key == nil {
		return 0
	}
	return be.Uint64(key)
}

// GetLog implements raft.LogStore.
func (s *logStore) GetLog(index uint64, l *raft.Log) error {
	v, err := s.db.Get(logBucket, keyOf(index))
	if err != nil {
		return err
	}
	if v == nil {
		return raft.ErrLogNotFound
	}
	if err := decodeLog(v, l); err != nil {
		return fmt.Errorf("entry %d: %w", index, err)
	}
	l.Index = index
	return nil
}

// StoreLog implements raft.LogStore.
func (s *logStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (s *logStore) StoreLogs(logs []*raft.Log) error {
	s.storing.Store(s.clock())
	defer s.storing.Store(0)
	pairs := make([]Pair, len(logs))
	for i, l := range logs {
		pairs[i] = Pair{keyOf(l.Index), appendLog(nil, l)}
	}
	return s.db.Put(logBucket, pairs...)
}

// Hangs returns an error if StoreLogs has been running for longer than timeout.
func (s *logStore) Hangs(timeout time.Duration) error {
	since := s.storing.Load()
	if waited := time.Duration(s.clock() - since); since != 0 && waited > timeout {
		return fmt.Errorf("%w: the log has not been written for %v", sheep.ErrIO, waited.Round(time.Millisecond))
	}
	return nil
}

// DeleteRange implements raft.LogStore.
func (s *logStore) DeleteRange(low, high uint64) error {
	return s.db.Delete(logBucket, keyOf(low), keyOf(high))
}

// logHeader is what precedes the data of an entry. Integers are little-endian.
//
//	offset  size  field
//	     0     4  CRC-32C of what follows
//	     4     1  type
//	     5     8  term
//	    13     8  when the leader appended it, nanoseconds since 1970; 0 if unknown
//	    21     4  length of the extensions
//	    25        extensions, data
const logHeader = 25

func appendLog(b []byte, l *raft.Log) []byte {
	start := len(b)
	b = append(b, 0, 0, 0, 0, byte(l.Type))
	b = le.AppendUint64(b, l.Term)
	at := int64(0)
	if !l.AppendedAt.IsZero() {
		at = l.AppendedAt.UnixNano()
	}
	b = le.AppendUint64(b, uint64(at))
	b = le.AppendUint32(b, uint32(len(l.Extensions)))
	b = append(append(b, l.Extensions...), l.Data...)
	le.PutUint32(b[start:], crc32.Checksum(b[start+4:], crc32.MakeTable(crc32.Castagnoli)))
	return b
}

// decodeLog decodes what appendLog wrote. The entry keeps parts of v.
func decodeLog(v []byte, l *raft.Log) error {
	if len(v) < logHeader || le.Uint32(v) != crc32.Checksum(v[4:], crc32.MakeTable(crc32.Castagnoli)) {
		return errCorrupt
	}
	ext := int64(le.Uint32(v[21:]))
	if ext > int64(len(v)-logHeader) {
		return errCorrupt
	}
	*l = raft.Log{Type: raft.LogType(v[4]), Term: le.Uint64(v[5:])}
	if at := int64(le.Uint64(v[13:])); at != 0 {
		l.AppendedAt = time.Unix(0, at)
	}
	body := v[logHeader:]
	if ext > 0 {
		l.Extensions = body[:ext:ext]
	}
	l.Data = body[ext:]
	return nil
}

// ErrNoKeyFound has the text that Raft looks for when nothing was kept yet.
var ErrNoKeyFound = errors.New("not found")

// Set implements raft.StableStore.
func (s *logStore) Set(key, value []byte) error {
	return s.put(stableBucket, key, value)
}

// Get implements raft.StableStore.
func (s *logStore) Get(key []byte) ([]byte, error) {
	v, err := s.get(stableBucket, key)
	if err == nil && v == nil {
		err = ErrNoKeyFound
	}
	return v, err
}

// SetUint64 implements raft.StableStore.
func (s *logStore) SetUint64(key []byte, n uint64) error {
	return s.Set(key, le.AppendUint64(nil, n))
}

// GetUint64 implements raft.StableStore.
func (s *logStore) GetUint64(key []byte) (uint64, error) {
	v, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	if len(v) != 8 {
		return 0, fmt.Errorf("%q has %d bytes", key, len(v))
	}
	return le.Uint64(v), nil
}

func (s *logStore) put(bucket string, key, value []byte) error {
	return s.db.Put(bucket, Pair{key, value})
}

func (s *logStore) remove(bucket string, key []byte) error { return s.db.Delete(bucket, key, key) }

// get returns a copy of a value, or nil.
func (s *logStore) get(bucket string, key []byte) ([]byte, error) { return s.db.Get(bucket, key) }

// wipe removes Raft's log, term and vote. It keeps selfBucket.
func (s *logStore) wipe() error {
	return errors.Join(s.db.Delete(logBucket, nil, nil), s.db.Delete(stableBucket, nil, nil))
}
