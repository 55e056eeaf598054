package vfs

import "time"

// TimeSyncs returns fs with syncs that report their duration. With a nil took it returns fs.
func TimeSyncs(fs FS, took func(time.Duration)) FS {
	if took == nil {
		return fs
	}
	return &timedFS{fs, took}
}

type timedFS struct {
	FS
	took func(time.Duration)
}

func (t *timedFS) report(began time.Time) { t.took(time.Since(began)) }

func (t *timedFS) SyncDir(name string) error {
	defer t.report(time.Now())
	return t.FS.SyncDir(name)
}

func (t *timedFS) Open(name string, flag int) (File, error) {
	f, err := t.FS.Open(name, flag)
	if err != nil {
		return nil, err
	}
	return timedFile{f, t}, nil
}

type timedFile struct {
	File
	fs *timedFS
}

func (f timedFile) Sync() error {
	defer f.fs.report(time.Now())
	return f.File.Sync()
}

func (f timedFile) DataSync() error {
	defer f.fs.report(time.Now())
	return f.File.DataSync()
}
