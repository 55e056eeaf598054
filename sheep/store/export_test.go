package store

const (
	DefaultFlushAge = defaultFlushAge
	DefaultTrash    = defaultTrash
)

func (s *Store) JournalRecords() uint64 { return s.journal.Last() }

// Fail fails the journal.
func (s *Store) Fail(err error) { _ = s.journal.OrFail(err) }

func (s *Store) SpareBytes() uint64 { return s.dir.Spares.Bytes() }
