package gossiptest

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"maps"
	"os"
	"slices"
	"sync"

	"sheepdog/sheep/cluster/driver/gossip"
	"sheepdog/sheep/store/vfs"
)

// fileName is the name of the driver's file on a disk. Without it a node is a new one.
const fileName = "gossip.log"

// A storage keeps its buckets in memory, and appends each change to a file.
type storage struct {
	writing chan struct{} // has an element during a write; synctest cannot wait for a mutex
	file    vfs.File      // guarded by writing
	size    int64         // guarded by writing; of the valid records

	mu      sync.Mutex
	buckets map[string]map[string][]byte // guarded by mu
}

// A change is one record of the file: its length and its CRC-32, 4 bytes each, then JSON.
type change struct {
	Bucket      string
	Put         []gossip.Pair `json:",omitempty"`
	Delete      bool          `json:",omitempty"`
	First, Last []byte        `json:",omitempty"` // what to delete
}

const recordHeader = 8

// OpenStorage opens the driver's file on a disk, and makes it first if it does not exist.
// It drops a record that a power cut has torn.
func OpenStorage(disk vfs.FS) (gossip.Storage, error) {
	f, err := disk.Open(fileName, os.O_CREATE)
	if err != nil {
		return nil, err
	}
	s := &storage{writing: make(chan struct{}, 1), file: f, buckets: map[string]map[string][]byte{}}
	if err := errors.Join(s.replay(), f.Sync(), disk.SyncDir(".")); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return s, nil
}

func (s *storage) replay() error {
	size, err := s.file.Size()
	if err != nil || size == 0 {
		return err
	}
	b := make([]byte, size)
	if _, err := s.file.ReadAt(b, 0); err != nil {
		return err
	}
	for len(b) > recordHeader {
		end := recordHeader + int(binary.LittleEndian.Uint32(b))
		var c change
		if end > len(b) || crc32.ChecksumIEEE(b[recordHeader:end]) != binary.LittleEndian.Uint32(b[4:]) || json.Unmarshal(b[recordHeader:end], &c) != nil {
			break
		}
		s.apply(c)
		b, s.size = b[end:], s.size+int64(end)
	}
	return s.file.Truncate(s.size)
}

// commit makes a change durable, and then visible.
func (s *storage) commit(c change) error {
	body, err := json.Marshal(c)
	if err != nil {
		return err
	}
	b := binary.LittleEndian.AppendUint32(nil, uint32(len(body)))
	b = append(binary.LittleEndian.AppendUint32(b, crc32.ChecksumIEEE(body)), body...)
	s.writing <- struct{}{}
	defer func() { <-s.writing }()
	if _, err := s.file.WriteAt(b, s.size); err != nil {
		return err
	}
	if err := s.file.DataSync(); err != nil {
		return err
	}
	s.size += int64(len(b))
	s.apply(c)
	return nil
}

func (s *storage) apply(c change) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.buckets[c.Bucket] == nil {
		s.buckets[c.Bucket] = map[string][]byte{}
	}
	bucket := s.buckets[c.Bucket]
	if c.Delete {
		maps.DeleteFunc(bucket, func(key string, _ []byte) bool {
			return key >= string(c.First) && (c.Last == nil || key <= string(c.Last))
		})
	}
	for _, p := range c.Put {
		bucket[string(p.Key)] = append([]byte{}, p.Value...)
	}
}

// Get implements gossip.Database.
func (s *storage) Get(bucket string, key []byte) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return bytes.Clone(s.buckets[bucket][string(key)]), nil
}

// Bounds implements gossip.Database.
func (s *storage) Bounds(bucket string) (first, last []byte, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	keys := slices.Collect(maps.Keys(s.buckets[bucket]))
	if len(keys) == 0 {
		return nil, nil, nil
	}
	return []byte(slices.Min(keys)), []byte(slices.Max(keys)), nil
}

// Put implements gossip.Database.
func (s *storage) Put(bucket string, pairs ...gossip.Pair) error {
	return s.commit(change{Bucket: bucket, Put: pairs})
}

// Delete implements gossip.Database.
func (s *storage) Delete(bucket string, first, last []byte) error {
	return s.commit(change{Bucket: bucket, Delete: true, First: first, Last: last})
}

// Close implements gossip.Storage.
func (s *storage) Close() error { return s.file.Close() }
