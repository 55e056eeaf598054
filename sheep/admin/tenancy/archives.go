package tenancy

import (
	"context"
	"errors"
	"math"
	"strings"
	"time"

	"golang.org/x/sync/semaphore"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/archive"
	"sheepdog/sheep/admin/archive/storage"
)

// The lock of an archive refuses whoever comes second. So the calls at one node take turns, in
// the order of their arrival. These are the shares of a turn that they need.
const (
	reading = 1
	writing = math.MaxInt32
)

// archivePatience bounds the wait for a turn of a call that is otherwise short.
const archivePatience = 5 * time.Second

// An archiveUse says how a call uses the archive of a tenant, or that for the volumes of none.
type archiveUse struct {
	tenant string
	share  int64
	short  bool // the code is InUse after archivePatience
}

// CheckArchive returns an error unless the node has a place for backups.
func (s *Scope) CheckArchive() error {
	if s.archiveRoot() == "" {
		return admin.Refuse(admin.Unsupported, "This node has no place for backups: start it with --api-archive")
	}
	return nil
}

func (s *Scope) archiveRoot() string { return strings.TrimSuffix(s.service.cfg.Archive, "/") }

// withArchive calls use in its turn. A principal never names a location. Each tenant has an archive
// of its own, so tenants share neither data nor the numbers of backups.
func (s *Scope) withArchive(ctx context.Context, u archiveUse, use func(b admin.Backups, location string) error) error {
	if err := s.CheckArchive(); err != nil {
		return err
	}
	location := s.archiveRoot() + "/cluster"
	if u.tenant != "" {
		location = s.archiveRoot() + "/tenant-" + u.tenant + ".d" // the suffix keeps a name from reading as that of a zip file
	}
	waiting := ctx
	if u.short {
		var cancel context.CancelFunc
		waiting, cancel = context.WithTimeoutCause(ctx, archivePatience, storage.ErrBusy)
		defer cancel()
	}
	known, _ := s.service.archives.LoadOrStore(u.tenant, semaphore.NewWeighted(writing))
	turns := known.(*semaphore.Weighted)
	if turns.Acquire(waiting, u.share) != nil {
		return s.archiveError(location, context.Cause(waiting))
	}
	defer turns.Release(u.share)
	return s.archiveError(location, use(s.service.client.Backups().WithKey(s.service.cfg.ArchiveKey), location))
}

// archiveError words an error for the principal. A tenant learns no path and no address of a bucket.
func (s *Scope) archiveError(location string, err error) error {
	e, worded := errors.AsType[*admin.Error](err)
	switch {
	case errors.Is(err, storage.ErrBusy) && (s.Tenant != "" || !worded):
		return refuseFor(err, admin.InUse, "Another backup or a restore uses the archive: try again when that has ended")
	case errors.Is(err, storage.ErrBusy):
		return refuseFor(err, admin.InUse, "%v", err)
	case !worded || s.Tenant == "":
		return err
	case errors.Is(err, archive.ErrDamaged):
		return refuseFor(err, e.Code, "The archive is damaged: tell the administrator")
	case e.Code == admin.External, s.service.cfg.ArchiveKey != "" && strings.Contains(e.Error(), s.service.cfg.ArchiveKey):
		return refuseFor(err, admin.External, "The archive has failed: tell the administrator")
	}
	return refuseFor(e.Err, e.Code, "%s", strings.ReplaceAll(e.Error(), location, "ARCHIVE"))
}
