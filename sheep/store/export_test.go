package store

const (
	DefaultFlushAge = defaultFlushAge
	DefaultTrash    = defaultTrash
)

func (s *Store) JournalRecords() uint64 { return s.Disks.journal.Last() }
