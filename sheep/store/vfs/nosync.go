package vfs

// NoSync returns fs with syncs that succeed at once and do nothing. A power cut may then
// lose recent writes.
func NoSync(fs FS) FS { return noSyncFS{fs} }

type noSyncFS struct{ FS }

func (noSyncFS) SyncDir(string) error { return nil }
func (noSyncFS) SyncAll(int64) error  { return nil }

func (s noSyncFS) Open(name string, flag int) (File, error) {
	f, err := s.FS.Open(name, flag)
	if err != nil {
		return nil, err
	}
	return noSyncFile{f}, nil
}

type noSyncFile struct{ File }

func (noSyncFile) Sync() error     { return nil }
func (noSyncFile) DataSync() error { return nil }
