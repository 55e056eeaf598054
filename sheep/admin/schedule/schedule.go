// Package schedule lets a cluster take snapshots, make backups and feed mirrors at set times.
//
// A Schedule is one record of the registry. Calls change these records, and each node has a
// Runner that watches them. A node claims a run by a compare-and-swap, so each run has one number
// and one node at a time. If that node leaves the cluster, another one repeats the run under the
// same number. Everything that a run makes has that number in its tag, so the repetition makes
// nothing twice.
//
// Numbers order the runs, and the clock only says when one is due. Retention deletes only what
// has the id of the schedule in its tag.
package schedule

import (
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/rpc/order"
)

// Kind is the kind of the records of schedules in the registry.
const Kind = "schedule"

// An Action is what a run does. The registry has the words: never rename.
type Action string

// The actions.
const (
	Snapshot Action = "snapshot"
	Backup   Action = "backup" // takes a snapshot, and adds it to an archive
	Mirror   Action = "mirror" // a round of the mirror whose name follows MirrorPrefix
)

// MirrorPrefix begins the names of the schedules that package mirror adds.
const MirrorPrefix = "mirror:"

// A Spec says what a schedule does, and when.
type Spec struct {
	Name   string `json:"name"`
	Action Action `json:"action,omitempty"` // empty means Backup with an Archive, and else Snapshot

	// A schedule has Volumes or a Selector. It takes the snapshots of Volumes at one instant, and
	// those of a Selector only with Together.
	Volumes  []string `json:"volumes,omitempty"`
	Selector string   `json:"selector,omitempty"`
	Together bool     `json:"together,omitempty"`

	// Tenants choose their own labels. So a Selector takes only the volumes of this tenant, and without
	// one only those of no tenant.
	Tenant string `json:"tenant,omitempty"`

	// A schedule has Every or Cron.
	Every admin.Duration `json:"every_seconds,omitempty"`
	Cron  string         `json:"cron,omitempty"`      // five fields, or a word such as @daily
	Zone  string         `json:"time_zone,omitempty"` // of Cron, and of the days of Keep; empty means UTC

	Keep       Keep   `json:"keep,omitzero"`
	Archive    string `json:"archive,omitempty"`     // as the nodes reach it
	ArchiveKey string `json:"archive_key,omitempty"` // the file on the nodes with the key of an encrypted archive

	Hook  string           `json:"hook,omitempty"`  // a program in the nodes' directory of hooks
	Nodes []netip.AddrPort `json:"nodes,omitempty"` // that may run the schedule; none means all
}

// A Schedule is a Spec with its state. Package health reads some of its JSON.
type Schedule struct {
	Spec
	ID     string         `json:"id"`                   // is in the tags of all that the schedule makes
	Disks  []sheep.DiskID `json:"volume_ids,omitempty"` // of Volumes
	Paused bool           `json:"paused"`

	Last      time.Time `json:"last_due"`  // the next run is the first that is due after this
	Requested bool      `json:"requested"` // a person wants a run now
	Runs      uint64    `json:"runs"`      // the number of the latest run
	Active    *Run      `json:"active,omitempty"`
	History   []Run     `json:"history,omitempty"` // the latest runs that have ended, the newest first

	Succeeded time.Time `json:"last_success,omitzero"`
	Failures  int       `json:"failures"`        // attempts that have failed since then
	Error     string    `json:"error,omitempty"` // of the last of these
	Overdue   time.Time `json:"overdue_at"`      // without a success until then, somebody should look
}

// A Run is one run of a schedule.
type Run struct {
	Number  uint64            `json:"number"`
	Attempt int               `json:"attempt"` // grows with each repetition, after a failure or by another node
	Node    netip.AddrPort    `json:"node"`
	Life    sheep.Incarnation `json:"incarnation,string"` // of the node
	Started time.Time         `json:"started"`            // of the first attempt
	Ended   time.Time         `json:"ended,omitzero"`
	Error   string            `json:"error,omitempty"`
}

// State returns one word for people: paused, failing, overdue, running or ok.
func (s Schedule) State(now time.Time) string {
	switch {
	case s.Paused:
		return "paused"
	case s.Failures > 0:
		return "failing"
	case now.After(s.Overdue):
		return "overdue"
	case s.Active != nil:
		return "running"
	}
	return "ok"
}

// The bounds of a Spec.
const (
	minEvery = admin.Duration(10 * time.Second)
	maxEvery = admin.Duration(366 * 24 * time.Hour)
)

func (s Spec) withDefaults() Spec {
	switch {
	case s.Action != "":
	case s.Archive != "":
		s.Action = Backup
	default:
		s.Action = Snapshot
	}
	return s
}

// Check returns an error with the code Invalid unless a schedule can have s.
func (s Spec) Check() error {
	s = s.withDefaults()
	if _, err := s.timetable(); err != nil {
		return err
	}
	switch {
	case s.Hook != "" && !validWord(s.Hook):
		return invalid("Invalid hook %q: give the name of a program in the directory of 'sheep --hooks'", s.Hook)
	case s.Action == Mirror && strings.HasPrefix(s.Name, MirrorPrefix):
		return nil
	case !validWord(s.Name):
		return invalid("Invalid name %q: use up to %d letters, digits, dots, dashes and underscores", s.Name, sheep.MaxClientName)
	case s.Action != Snapshot && s.Action != Backup:
		return invalid("Invalid action %q: use %s or %s", s.Action, Snapshot, Backup)
	}
	if err := s.checkVolumes(); err != nil {
		return err
	}
	if err := s.checkArchive(); err != nil {
		return err
	}
	return s.Keep.check()
}

func validWord(s string) bool { return sheep.ValidClientName(s) && s[0] != '.' && s[0] != '-' }

func (s Spec) checkVolumes() error {
	selector, err := sheep.ParseSelector(s.Selector)
	switch {
	case err != nil:
		return invalid("Invalid selector: %s", strings.TrimPrefix(err.Error(), sheep.ErrInvalid.Error()+": "))
	case selector.IsZero() == (len(s.Volumes) == 0):
		return invalid("Please specify either volumes or a selector")
	case s.Tenant != "" && selector.IsZero():
		return invalid("Only a selector has a tenant: name a tenant's volume as TENANT/NAME")
	case len(s.Volumes) > order.MaxGroup:
		return invalid("A schedule names at most %d volumes: choose more with a selector", order.MaxGroup)
	case len(slices.Compact(slices.Sorted(slices.Values(s.Volumes)))) < len(s.Volumes):
		return invalid("A volume is given twice")
	}
	return nil
}

func (s Spec) checkArchive() error {
	switch {
	case (s.Action == Backup) != (s.Archive != ""), s.Archive == "" && s.ArchiveKey != "":
		return invalid("A backup needs an archive, and only a backup has an archive or its key")
	case s.ArchiveKey != "" && !filepath.IsAbs(s.ArchiveKey):
		return invalid("The nodes read the key of the archive: give its absolute path there")
	case s.Archive == "" || strings.HasPrefix(s.Archive, "s3://"):
		return nil
	case !filepath.IsAbs(s.Archive):
		return invalid("The nodes open the archive: give its absolute path there, or s3://BUCKET[/PREFIX]")
	case len(s.Nodes) == 0:
		return invalid("Please specify the nodes that have %s: each other one would begin an archive of its own", s.Archive)
	}
	return nil
}

func invalid(format string, args ...any) error { return admin.Refuse(admin.Invalid, format, args...) }
