package schedule

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/internal/known"
	"sheepdog/sheep/admin/tenancy"
	"sheepdog/sheep/base/registry"
	"sheepdog/sheep/base/wait"
)

// Calls administers the schedules of a cluster. It follows the rules of package admin.
type Calls struct {
	client *admin.Client
	table  registry.Table[Schedule]
}

// Of returns the calls on the schedules of c's cluster.
func Of(c *admin.Client) Calls {
	return Calls{c, registry.Table[Schedule]{Store: c.Registry(), Kind: Kind}}
}

// Add adds a schedule. One with an interval is due immediately.
//
// If the name has another Spec, the code is Exists. With replace that schedule gets the new Spec,
// and its retention then also covers what it has made so far.
func (c Calls) Add(ctx context.Context, spec Spec, replace bool) (Schedule, error) {
	spec = spec.withDefaults()
	if err := spec.Check(); err != nil {
		return Schedule{}, err
	}
	disks, err := c.identify(ctx, spec)
	if err != nil {
		return Schedule{}, err
	}
	t, _ := spec.timetable()
	now := admin.Stamp(time.Now())
	return c.table.Update(ctx, spec.Name, func(s *Schedule, exists bool) error {
		switch {
		case !exists:
			s.ID, s.Last = fmt.Sprintf("%08x", rand.Uint32()), now.Add(-t.every)
		case sameSpec(s.Spec, spec) && slices.Equal(s.Disks, disks):
			return nil
		case !replace:
			return admin.Refuse(admin.Exists, "The schedule %s exists with other settings: replace it, or choose another name", spec.Name)
		case s.Action != spec.Action:
			return invalid("The schedule %s makes a %s, and stays so: choose another name", spec.Name, s.Action)
		case s.Active != nil && s.Hook != spec.Hook:
			return s.busy()
		}
		s.Spec, s.Disks, s.Overdue = spec, disks, t.overdue(now)
		return nil
	})
}

// sameSpec compares the JSON, in which an empty list equals a missing one.
func sameSpec(a, b Spec) bool {
	x, _ := json.Marshal(a)
	y, _ := json.Marshal(b)
	return string(x) == string(y)
}

// identify returns the ids of the volumes of spec. It also checks that its tenant and its nodes exist.
func (c Calls) identify(ctx context.Context, spec Spec) (disks []sheep.DiskID, _ error) {
	if spec.Tenant != "" {
		if _, err := (tenancy.Tenants{Client: c.client}).Get(ctx, spec.Tenant); err != nil {
			return nil, err
		}
	}
	nodes, err := c.client.Nodes().List(ctx)
	if err != nil {
		return nil, err
	}
	for _, addr := range spec.Nodes {
		if !slices.ContainsFunc(nodes, func(n admin.Node) bool { return n.Addr() == addr }) {
			return nil, admin.Refuse(admin.NotFound, "%v is no node of the cluster: see 'dog node list'", addr)
		}
	}
	for _, name := range spec.Volumes {
		h, err := known.Named(ctx, c.client, name)
		if err != nil {
			return nil, err
		}
		disks = append(disks, h.Disk())
	}
	return disks, nil
}

func (s Schedule) busy() error {
	return admin.Refuse(admin.InUse, "Node %v runs %s, and has yet to call its hook: try again when the run has ended", s.Active.Node, s.Name)
}

// List returns all schedules, in the order of their names.
func (c Calls) List(ctx context.Context) ([]Schedule, error) {
	all, err := c.table.All(ctx)
	list := slices.AppendSeq([]Schedule{}, maps.Values(all))
	slices.SortFunc(list, func(a, b Schedule) int { return strings.Compare(a.Name, b.Name) })
	return list, err
}

// Get returns a schedule.
func (c Calls) Get(ctx context.Context, name string) (Schedule, error) {
	s, exists, err := c.table.Get(ctx, name)
	if err == nil && !exists {
		err = unknown(name)
	}
	return s, err
}

func unknown(name string) error {
	return admin.Refuse(admin.NotFound, "No schedule has the name %s: see 'dog schedule list'", name)
}

// Remove removes a schedule, and reports whether it existed. Its snapshots and backups stay, and
// its run is interrupted. Without force Remove refuses the schedule of a mirror, and one whose run
// has a hook: if that node died, nobody would call the hook afterwards.
func (c Calls) Remove(ctx context.Context, name string, force bool) (existed bool, _ error) {
	for {
		r, err := c.table.Store.Get(ctx, Kind, name)
		if err != nil || r.Version == 0 {
			return false, err
		}
		switch s, _ := registry.Decode[Schedule](r); { // a damaged one may go
		case force:
		case s.Action == Mirror:
			return false, admin.Refuse(admin.InUse, "%s belongs to a mirror: pause it, or use 'dog mirror remove'", name)
		case s.Active != nil && s.Hook != "":
			return false, s.busy()
		}
		r.Value = nil
		if removed, err := c.table.Store.Swap(ctx, r); removed || err != nil {
			return removed, err
		}
	}
}

// Pause stops a schedule from starting runs, or lets it go on. A paused schedule raises no alert.
// It makes up the runs that it has missed with one.
func (c Calls) Pause(ctx context.Context, name string, paused bool) (Schedule, error) {
	return c.table.Update(ctx, name, func(s *Schedule, exists bool) error {
		if !exists {
			return unknown(name)
		}
		if t, err := s.timetable(); err == nil && s.Paused && !paused {
			s.Overdue = t.overdue(admin.Stamp(time.Now()))
		}
		s.Paused = paused
		return nil
	})
}

// Request asks for a run, also of a paused schedule. That run will have the number Runs + 1.
func (c Calls) Request(ctx context.Context, name string) (Schedule, error) {
	return c.table.Update(ctx, name, func(s *Schedule, exists bool) error {
		if s.Requested = true; !exists {
			return unknown(name)
		}
		return nil
	})
}

// Run is Request that waits for the end of the run. It returns an error if the run has failed.
func (c Calls) Run(ctx context.Context, name string) (Run, error) {
	asked, err := c.Request(ctx, name)
	if err != nil {
		return Run{}, err
	}
	for pauses := (wait.Backoff{First: 20 * time.Millisecond, Max: time.Second}); ; {
		if err := pauses.Sleep(ctx); err != nil {
			return Run{}, admin.Refuse(admin.Interrupted, "Interrupted: the run of %s continues", name)
		}
		switch s, err := c.Get(ctx, name); {
		case err != nil:
			return Run{}, err
		case s.ID != asked.ID:
			return Run{}, admin.Refuse(admin.NotFound, "The schedule %s was removed meanwhile", name)
		case len(s.History) == 0 || s.History[0].Number <= asked.Runs:
		case s.History[0].Error != "":
			return s.History[0], admin.Refuse(admin.Failed, "Run %d of %s has failed at node %v: %s", s.History[0].Number, name, s.History[0].Node, s.Error)
		default:
			return s.History[0], nil
		}
	}
}
