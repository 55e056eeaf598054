package store

import (
	"path/filepath"

	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/fdcache"
	"sheepdog/sheep/store/objfile"
	"sheepdog/sheep/store/overlay"
	"sheepdog/sheep/store/space"
	"sheepdog/sheep/store/staging"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/tombstone"
	"sheepdog/sheep/store/trash"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/work"
)

// newStore makes the parts that need neither the journal nor the files of objects. It does no I/O.
func newStore(path string, fs vfs.FS, cfg Config) *Store {
	s := &Store{path: path, cfg: cfg, log: cfg.Log, jobs: work.NewGroup()}
	s.descriptors, s.overlays = fdcache.New(cfg.Handles), overlay.NewPool(overlaySize)
	s.dir = storedir.New(s.wrapFS(fs), s.log, func(n uint64) bool { return s.trash.Reclaim(s.drives.Home(), n) })
	s.trash = trash.New(s.dir, cfg.Trash, s.log)
	s.table = newTable(cfg, tombstone.NewSet(s.dir))
	area := staging.NewArea()
	s.bad = &badList{log: s.log, dir: s.dir, staging: area, spills: staging.NewSpills(s.dir, area), table: s.table}
	s.bad.unreadable.ready = make(chan struct{}, 1)
	s.drives = drives.NewSet(s.dir, drives.Config{
		Home: filepath.Join(path, storedir.ObjectDir), Paths: cfg.Disks, StartWithout: cfg.StartWithout,
		Gateway: cfg.Gateway, MaxErrors: cfg.DiskErrors,
		Open:        func(name string) (vfs.FS, error) { return s.openDrive(name, path) },
		Descriptors: s.descriptors, Objects: s.bad, Trash: s.trash, Log: s.log,
	})
	s.bad.drives, s.Coded = s.drives, s.drives.Coded()
	s.space = space.NewBudget(s.dir, s.drives, s.trash, space.Config{
		Reserve: cfg.Reserve, NearFull: cfg.NearFull, MaxAside: cfg.journalSize(), Staged: area.Bytes, Held: s.overlays.Held,
	})
	return s
}

// openDrive opens the drive at name for the store in dir.
func (s *Store) openDrive(name, dir string) (fs vfs.FS, err error) {
	if s.cfg.OpenDisk != nil {
		fs, err = s.cfg.OpenDisk(name)
	} else {
		fs, err = vfs.Drive(name, dir)
	}
	if err != nil {
		return nil, err
	}
	return s.wrapFS(fs), nil
}

// wireObjects makes the parts on which all calls stand, once the journal is open.
func (s *Store) wireObjects(files *objfile.Factory) {
	s.table.journal = s.journal
	s.syncer = &syncer{
		log: s.log, dir: s.dir, jobs: s.jobs, journal: s.journal, drives: s.drives, files: files,
		spills: s.bad.spills, table: s.table, bad: s.bad, flushAge: s.cfg.FlushAge, wake: make(chan struct{}, 1),
	}
	lazy := &lazyClones{
		dir: s.dir, jobs: s.jobs, journal: s.journal, drives: s.drives, bad: s.bad, syncer: s.syncer,
		wake: make(chan struct{}, 1),
	}
	s.objects = &objects{
		dir: s.dir, journal: s.journal, drives: s.drives, files: files, staging: s.bad.staging, space: s.space,
		table: s.table, bad: s.bad, syncer: s.syncer, lazy: lazy,
	}
}

// wire makes all other parts. It returns the one that the start needs next.
func (s *Store) wire(files *objfile.Factory) *replayer {
	s.wireObjects(files)
	lazy := s.objects.lazy
	cloner := &cloner{
		drives: s.drives, files: files, space: s.space, table: s.table, lazy: lazy, objects: s.objects,
	}
	s.reader = &reader{
		log: s.log, dir: s.dir, drives: s.drives, table: s.table, syncer: s.syncer, objects: s.objects,
	}
	s.writer = &writer{
		dir: s.dir, journal: s.journal, drives: s.drives, files: files, space: s.space, table: s.table,
		syncer: s.syncer, objects: s.objects, cloner: cloner,
		writebacks: make(chan writeback, maxWritebacks),
	}
	s.strips = &strips{
		journal: s.journal, drives: s.drives, staging: s.bad.staging, space: s.space, table: s.table, bad: s.bad,
		syncer: s.syncer, objects: s.objects,
	}
	s.trasher = &trasher{
		log: s.log, dir: s.dir, jobs: s.jobs, drives: s.drives, files: files, trash: s.trash, space: s.space,
		table: s.table, bad: s.bad, syncer: s.syncer, objects: s.objects,
	}
	replayer := &replayer{
		log: s.log, dir: s.dir, journal: s.journal, drives: s.drives, files: files, staging: s.bad.staging,
		spills: s.bad.spills, table: s.table, syncer: s.syncer, objects: s.objects, cloner: cloner,
		strips: s.strips,
	}
	s.repairer = &repairer{
		log: s.log, dir: s.dir, journal: s.journal, drives: s.drives, files: files, staging: s.bad.staging,
		spills: s.bad.spills, table: s.table, bad: s.bad, syncer: s.syncer, lazy: lazy, objects: s.objects,
		reader: s.reader, replayer: replayer,
	}
	s.driveManager = &driveManager{
		log: s.log, dir: s.dir, jobs: s.jobs, records: s.Records, drives: s.drives, staging: s.bad.staging,
		trash: s.trash, space: s.space, table: s.table, bad: s.bad, objects: s.objects, trasher: s.trasher,
		replayer: replayer, gateway: s.cfg.Gateway, moves: moves{wake: make(chan struct{}, 1)},
	}
	return replayer
}

// wrapFS applies the configuration to the store directory or to a drive.
func (s *Store) wrapFS(fs vfs.FS) vfs.FS {
	fs = vfs.TimeSyncs(fs, s.cfg.SyncTook)
	if s.cfg.NoSync {
		fs = vfs.NoSync(fs)
	}
	return vfs.Retry(fs, s.shedFiles)
}

// shedFiles halves the descriptors that objects may have.
func (s *Store) shedFiles() {
	s.descriptors.Resize(func(limit, used int) int { return max(minHandles, min(limit, used)/2) })
}

// allowMoreFiles undoes one shedFiles.
func (s *Store) allowMoreFiles() {
	s.descriptors.Resize(func(limit, _ int) int { return min(2*limit, s.cfg.Handles) })
}
