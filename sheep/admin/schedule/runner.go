package schedule

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/registry"
	"sheepdog/sheep/base/wait"
)

const (
	maxJobs    = 8   // runs of one action at one node; a long backup thus holds up no snapshot
	maxHistory = 5   // runs in a record
	maxError   = 512 // bytes of an error in a record

	// maxSleep bounds the time in which a runner overlooks a jump of the clock.
	maxSleep = time.Minute

	// logPause follows a failure of the cluster log.
	logPause = 2 * time.Second
)

// errSuperseded says that a run has been taken over, or that its schedule has gone.
var errSuperseded = errors.New("the run is no longer that of this node")

// A Registry is the registry as a node has it.
type Registry interface {
	registry.Store
	LocalList(kind string) []registry.Record
	Changed(kind string) <-chan struct{}
}

// A Member is one life of a node.
type Member struct {
	Addr netip.AddrPort
	Life sheep.Incarnation
}

// A Host is what a Runner needs of its node. All fields but Hooks are required.
type Host struct {
	Self     Member
	Registry Registry
	Client   *admin.Client // must not wait for locks

	// Members returns the nodes that are present, or none while the cluster does not serve. The
	// channel closes at the next change.
	Members func() ([]Member, <-chan struct{})

	VDIs   func() []sheep.VDI                           // the node's table, with the deleted ones
	Mirror func(ctx context.Context, name string) error // runs a round

	Hooks string // the directory of the programs that schedules may run; empty allows none
	Now   func() time.Time
	Log   *slog.Logger
}

// A Runner runs the schedules that fall to its node. It sleeps until one is due, or until the
// schedules or the members change.
type Runner struct {
	Host
	ended chan string // gets the name of a schedule from its job

	// Only the goroutine of Run uses these.
	entries map[string]*entry
	jobs    map[string]job
}

// An entry is a decoded record.
type entry struct {
	Schedule
	version   uint64
	timetable timetable
	due       time.Time // of Next
}

// A job is a goroutine that claims a run and carries it out.
type job struct {
	from   *entry
	cancel context.CancelCauseFunc
}

// NewRunner returns the runner of a node.
func NewRunner(h Host) *Runner {
	return &Runner{Host: h, ended: make(chan string), jobs: make(map[string]job)}
}

// Run runs schedules until ctx ends. It leaves the runs that it interrupts to other nodes.
func (r *Runner) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		changed := r.Registry.Changed(Kind)
		r.load()
		members, moved := r.Members() // after load, so that they include the node of each claim
		var alarm <-chan time.Time
		if next := r.look(ctx, &wg, members); !next.IsZero() {
			alarm = time.After(min(next.Sub(r.Now()), maxSleep))
		}
		select {
		case <-changed:
		case <-moved:
		case <-alarm:
		case name := <-r.ended:
			delete(r.jobs, name)
		case <-ctx.Done():
			return
		}
	}
}

// load decodes the records that have changed, and interrupts the jobs whose schedules have gone.
func (r *Runner) load() {
	before := r.entries
	r.entries = make(map[string]*entry, len(before))
	for _, record := range r.Registry.LocalList(Kind) {
		e := before[record.Key]
		if e == nil || e.version != record.Version {
			e = r.decode(record)
		}
		r.entries[record.Key] = e
	}
	for name, j := range r.jobs {
		if e := r.entries[name]; e == nil || e.ID != j.from.ID {
			j.cancel(errSuperseded)
		}
	}
}

// decode returns an entry without an id for a record that this node cannot use.
func (r *Runner) decode(record registry.Record) *entry {
	s, err := registry.Decode[Schedule](record)
	if err == nil {
		err = s.Check()
	}
	if err != nil {
		r.Log.Warn("this node cannot run a schedule", "schedule", record.Key, "err", err)
		return &entry{version: record.Version}
	}
	t, _ := s.timetable()
	return &entry{s, record.Version, t, s.next(t)}
}

// look starts the jobs that are due. It returns when the next one is, or the zero time.
func (r *Runner) look(ctx context.Context, wg *sync.WaitGroup, members []Member) (next time.Time) {
	now, busy := r.Now(), make(map[Action]int)
	for _, j := range r.jobs {
		busy[j.from.Action]++
	}
	for name, e := range r.entries {
		if _, running := r.jobs[name]; running || e.ID == "" {
			continue
		}
		switch {
		case !e.wanted(now):
			if !e.due.IsZero() && (next.IsZero() || e.due.Before(next)) {
				next = e.due
			}
		case busy[e.Action] < maxJobs && e.runner(members) == r.Self:
			busy[e.Action]++
			r.start(ctx, wg, name, e)
		}
	}
	return next
}

// wanted reports whether the schedule needs a node now.
func (e *entry) wanted(now time.Time) bool {
	return e.Active != nil || e.Requested || !e.Paused && (!now.Before(e.due) || e.timetable.setBack(e.Last, now))
}

// runner returns the member whose turn it is, or the zero Member. Each schedule ranks the nodes
// by a hash. So all nodes choose alike, and a change of the members moves few schedules.
func (e *entry) runner(members []Member) (chosen Member) {
	var best string
	for _, m := range members {
		if e.Active != nil && e.Active.Life == m.Life {
			return m
		}
		rank := sha256.Sum256(m.Addr.AppendTo([]byte(e.ID)))
		if string(rank[:]) > best && (len(e.Nodes) == 0 || slices.Contains(e.Nodes, m.Addr)) {
			chosen, best = m, string(rank[:])
		}
	}
	return chosen
}

func (r *Runner) start(ctx context.Context, wg *sync.WaitGroup, name string, e *entry) {
	running, cancel := context.WithCancelCause(ctx)
	r.jobs[name] = job{e, cancel}
	wg.Go(func() {
		defer cancel(nil)
		if err := r.attempt(running, e); err != nil && running.Err() == nil {
			r.Log.Debug("a schedule waits for the cluster log", "schedule", name, "err", err)
			_ = wait.Sleep(running, logPause)
		}
		select {
		case r.ended <- name:
		case <-ctx.Done():
		}
	})
}

// attempt claims a run, carries it out, and records the result. Its error is one of the log.
func (r *Runner) attempt(ctx context.Context, e *entry) error {
	s := e.claimed(r.Self, admin.Stamp(r.Now()))
	value, err := json.Marshal(s)
	if err != nil {
		return err
	}
	won, err := r.Registry.Swap(ctx, registry.Record{Kind: Kind, Key: s.Name, Value: value, Version: e.version})
	if err != nil || !won || s.Active == nil {
		return err
	}
	w := &work{Host: &r.Host, Schedule: s, timetable: e.timetable}
	failure := w.do(ctx, e.Active != nil)
	if ctx.Err() != nil {
		return nil
	}
	if failure != nil {
		r.Log.Warn("a run of a schedule has failed", "schedule", s.Name, "run", s.Runs, "err", failure)
	}
	table := registry.Table[Schedule]{Store: r.Registry, Kind: Kind}
	_, err = table.Update(ctx, s.Name, func(stored *Schedule, _ bool) error { return w.record(stored, failure) })
	if errors.Is(err, errSuperseded) {
		return nil
	}
	return err
}

// claimed returns the record with which a node begins an attempt. If the schedule has only to
// follow a clock that was set back, the record has no active run.
func (e *entry) claimed(by Member, now time.Time) Schedule {
	s, t := e.Schedule, e.timetable
	if t.setBack(s.Last, now) {
		s.Last, s.Overdue = now, t.overdue(now)
	}
	var run Run
	switch due := !now.Before(t.after(s.Last)); {
	case s.Active != nil:
		run = *s.Active
	case due || s.Requested:
		if due {
			s.Last = t.passed(s.Last, now)
		}
		s.Runs, s.Requested = s.Runs+1, false
		run = Run{Number: s.Runs, Started: now}
	case now.Before(s.next(t)):
		return s
	default:
		run = s.History[0]
	}
	s.Active = &Run{Number: run.Number, Attempt: run.Attempt + 1, Node: by.Addr, Life: by.Life, Started: run.Started}
	return s
}

// record enters the end of the attempt into the stored schedule.
func (w *work) record(s *Schedule, failure error) error {
	run := *w.Active
	if s.ID != w.ID || s.Active == nil || s.Active.Number != run.Number || s.Active.Attempt != run.Attempt {
		return errSuperseded
	}
	if run.Ended = admin.Stamp(w.Now()); failure == nil {
		t, err := s.timetable() // the Spec may have been replaced
		if err != nil {
			return err
		}
		s.Succeeded, s.Failures, s.Overdue = run.Ended, 0, t.overdue(run.Ended)
	} else {
		run.Error = brief(failure)
		s.Failures++
	}
	earlier := slices.DeleteFunc(s.History, func(r Run) bool { return r.Number == run.Number })
	s.Active, s.Error, s.History = nil, run.Error, append([]Run{run}, earlier[:min(len(earlier), maxHistory-1)]...)
	if slices.Equal(s.Disks, w.Disks) {
		s.Volumes = w.Volumes // they may have been renamed
	}
	return nil
}

// brief returns the first of several joined errors, cut to fit a record.
func brief(err error) string {
	first, rest, more := strings.Cut(err.Error(), "\n")
	first = strings.ToValidUTF8(first[:min(len(first), maxError)], "")
	if more {
		return fmt.Sprintf("%s (and %d more errors)", first, strings.Count(rest, "\n")+1)
	}
	return first
}
