package api

import (
	"context"
	"net/http"
	"time"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/mirror"
	"sheepdog/sheep/admin/schedule"
	"sheepdog/sheep/admin/tenancy"
)

func (s *Server) protectionRoutes() {
	const viewer, root = tenancy.Viewer, tenancy.Admin
	route(s, op{id: "list-schedules", pattern: "GET /schedules", summary: "List the schedules and their state", role: viewer, cluster: true}, ofCluster(listSchedules))
	route(s, op{id: "get-schedule", pattern: "GET /schedules/{schedule}", summary: "Describe a schedule", role: viewer, cluster: true}, ofCluster(getSchedule))
	route(s, op{id: "set-schedule", pattern: "PUT /schedules/{schedule}", summary: "Add a schedule of snapshots, or replace its settings", role: root, cluster: true}, putSchedule)
	route(s, op{id: "pause-schedule", pattern: "PATCH /schedules/{schedule}", summary: "Pause a schedule, or resume it", role: root, cluster: true}, patchSchedule)
	route(s, op{id: "run-schedule", pattern: "POST /schedules/{schedule}/run", summary: "Ask for a run now", role: root, cluster: true, status: http.StatusAccepted}, runSchedule)
	route(s, op{id: "delete-schedule", pattern: "DELETE /schedules/{schedule}", summary: "Remove a schedule, if it exists; what it has made stays", role: root, cluster: true}, deleteSchedule)
	route(s, op{id: "list-mirrors", pattern: "GET /mirrors", summary: "List the mirrors, with their roles and their lag", role: viewer, cluster: true}, ofCluster(listMirrors))
	route(s, op{id: "demote-mirror", pattern: "POST /mirrors/{mirror}/demote", summary: "Make this site the secondary, without a loss", role: root, cluster: true, status: http.StatusAccepted}, s.demoteMirror)
	route(s, op{id: "promote-mirror", pattern: "POST /mirrors/{mirror}/promote", summary: "Make this site the primary", role: root, cluster: true}, promoteMirror)
	route(s, op{id: "resync-mirror", pattern: "POST /mirrors/{mirror}/resync", summary: "Give up this site's content after a divergence", role: root, cluster: true}, resyncMirror)
}

// ScheduleSettings say which snapshots a schedule takes, and when.
type ScheduleSettings struct {
	Volumes  []string       `json:"volumes,omitempty" maxItems:"32" doc:"Are taken at one instant. Excludes selector."`
	Selector string         `json:"selector,omitempty" example:"tier=gold"`
	Together bool           `json:"together,omitempty" doc:"Takes the volumes of the selector at one instant."`
	Every    admin.Duration `json:"every_seconds,omitempty" doc:"Excludes cron."`
	Cron     string         `json:"cron,omitempty" example:"30 2 * * *"`
	Zone     string         `json:"time_zone,omitempty" example:"Europe/Berlin"`
	Keep     schedule.Keep  `json:"keep"`
}

// A Schedule describes a schedule. It leaves out the paths and the programs of the nodes.
type Schedule struct {
	Name   string `json:"name"`
	Action string `json:"action" enum:"snapshot,backup,mirror"`
	ScheduleSettings
	State       string    `json:"state" enum:"ok,running,failing,overdue,paused"`
	Error       string    `json:"error,omitempty"`
	Runs        uint64    `json:"runs" doc:"The number of the latest run."`
	LastSuccess time.Time `json:"last_success,omitzero"`
	Next        time.Time `json:"next_run,omitzero"`
}

func scheduleOf(s schedule.Schedule) Schedule {
	return Schedule{
		Name: s.Name, Action: string(s.Action), State: s.State(time.Now()), Error: s.Error, Runs: s.Runs, LastSuccess: s.Succeeded, Next: s.Next(),
		ScheduleSettings: ScheduleSettings{s.Volumes, s.Selector, s.Together, s.Every, s.Cron, s.Zone, s.Keep},
	}
}

// A SchedulePath is the path of a schedule.
type SchedulePath struct {
	Schedule string `path:"schedule" maxLength:"300"`
}

func listSchedules(ctx context.Context, c *admin.Client, in *Paging) (Page[Schedule], error) {
	all, err := schedule.Of(c).List(ctx)
	if err != nil {
		return Page[Schedule]{}, err
	}
	list := make([]Schedule, len(all))
	for i, s := range all {
		list[i] = scheduleOf(s)
	}
	return pageOf(*in, list, func(s Schedule) string { return s.Name })
}

func getSchedule(ctx context.Context, c *admin.Client, in *SchedulePath) (Schedule, error) {
	s, err := schedule.Of(c).Get(ctx, in.Schedule)
	return scheduleOf(s), err
}

// changeSchedule audits a change, and answers with its result.
func changeSchedule(s *tenancy.Scope, action, name string, change func(schedule.Calls) (schedule.Schedule, error)) (*reply[Schedule], error) {
	var changed schedule.Schedule
	err := s.ChangeCluster(action, func(c *admin.Client) (err error) {
		changed, err = change(schedule.Of(c))
		return err
	}, "of", name)
	return answer(scheduleOf(changed), err)
}

// putSchedule keeps the tenant, the hook and the nodes of a schedule, which only dog sets.
func putSchedule(ctx context.Context, s *tenancy.Scope, in *struct {
	SchedulePath
	Body ScheduleSettings
},
) (*reply[Schedule], error) {
	return changeSchedule(s, "set-schedule", in.Schedule, func(c schedule.Calls) (schedule.Schedule, error) {
		old, err := c.Get(ctx, in.Schedule)
		if err != nil && admin.CodeOf(err) != admin.NotFound {
			return old, err
		}
		b := in.Body
		set, err := c.Add(ctx, schedule.Spec{
			Name: in.Schedule, Volumes: b.Volumes, Selector: b.Selector, Together: b.Together, Every: b.Every, Cron: b.Cron, Zone: b.Zone, Keep: b.Keep,
			Tenant: old.Tenant, Hook: old.Hook, Nodes: old.Nodes,
		}, true)
		return set, blame("body", err)
	})
}

// A Pause says whether a schedule rests.
type Pause struct {
	Paused bool `json:"paused"`
}

func patchSchedule(ctx context.Context, s *tenancy.Scope, in *struct {
	SchedulePath
	Body Pause
},
) (*reply[Schedule], error) {
	return changeSchedule(s, "pause-schedule", in.Schedule, func(c schedule.Calls) (schedule.Schedule, error) {
		return c.Pause(ctx, in.Schedule, in.Body.Paused)
	})
}

func runSchedule(ctx context.Context, s *tenancy.Scope, in *SchedulePath) (*reply[Schedule], error) {
	return changeSchedule(s, "run-schedule", in.Schedule, func(c schedule.Calls) (schedule.Schedule, error) { return c.Request(ctx, in.Schedule) })
}

func deleteSchedule(ctx context.Context, s *tenancy.Scope, in *SchedulePath) (*nothing, error) {
	return nil, s.ChangeCluster("delete-schedule", func(c *admin.Client) error {
		_, err := schedule.Of(c).Remove(ctx, in.Schedule, false)
		return err
	}, "of", in.Schedule)
}

// A Mirror describes a mirror as this site knows it.
type Mirror mirror.Status

func listMirrors(ctx context.Context, c *admin.Client, in *Paging) (Page[Mirror], error) {
	all, err := mirror.New(c, mirror.Config{}).List(ctx)
	if err != nil {
		return Page[Mirror]{}, err
	}
	list := make([]Mirror, len(all))
	for i, m := range all {
		list[i] = Mirror(m)
	}
	return pageOf(*in, list, func(m Mirror) string { return m.Name })
}

// A MirrorPath is the path of a mirror.
type MirrorPath struct {
	Mirror string `path:"mirror" maxLength:"300"`
}

// changeMirror audits a change, and returns its result.
func changeMirror(s *tenancy.Scope, action string, change func(mirror.Calls) (mirror.Status, error), details ...any) (Mirror, error) {
	var changed mirror.Status
	err := s.ChangeCluster(action, func(c *admin.Client) (err error) {
		changed, err = change(mirror.New(c, mirror.Config{}))
		return err
	}, details...)
	return Mirror(changed), err
}

// demoteMirror starts a task, because the last changes may take long to send.
func (s *Server) demoteMirror(ctx context.Context, scope *tenancy.Scope, in *MirrorPath) (*started, error) {
	c, err := scope.Cluster(tenancy.Admin)
	if err == nil {
		_, err = mirror.New(c, mirror.Config{}).Get(ctx, in.Mirror)
	}
	if err != nil {
		return nil, err
	}
	return s.tasks.start(ctx, scope, "demote", in.Mirror, func(ctx context.Context, _ admin.Progress) (any, error) {
		return changeMirror(scope, "demote-mirror", func(c mirror.Calls) (mirror.Status, error) { return c.Demote(ctx, in.Mirror) }, "of", in.Mirror)
	})
}

// A Promotion says whether the other site has to agree.
type Promotion struct {
	Force bool `json:"force,omitempty" doc:"Asks nobody, and abandons what the other site has not sent."`
}

func promoteMirror(ctx context.Context, s *tenancy.Scope, in *struct {
	MirrorPath
	Body *Promotion
},
) (*reply[Mirror], error) {
	force := in.Body != nil && in.Body.Force
	return answer(changeMirror(s, "promote-mirror", func(c mirror.Calls) (mirror.Status, error) { return c.Promote(ctx, in.Mirror, force) }, "of", in.Mirror, "force", force))
}

func resyncMirror(ctx context.Context, s *tenancy.Scope, in *MirrorPath) (*reply[Mirror], error) {
	return answer(changeMirror(s, "resync-mirror", func(c mirror.Calls) (mirror.Status, error) { return c.Resync(ctx, in.Mirror) }, "of", in.Mirror))
}
