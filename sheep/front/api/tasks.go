package api

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/tenancy"
	"sheepdog/sheep/base/registry"
)

// A task runs in the node that has accepted it. That node keeps a record of it in the registry, so
// a client may ask any node. It reads the record to find a wish to cancel, and rarely writes its
// progress there: each write costs all nodes a sync. Nobody takes the task of a dead node over.
const (
	taskPause   = time.Second      // between two reads
	taskBeat    = 15 * time.Second // between two writes of progress
	saveTimeout = 3 * time.Second
	keptTasks   = 32 // ended ones of each tenant

	maxTasksEach = 8 // running at one node
	maxTasks     = 32
)

// The states of a task.
const (
	running   = "running"
	succeeded = "succeeded"
	failed    = "failed"
	canceled  = "canceled"
	lost      = "lost"
)

// A Task describes work that goes on after its request.
type Task struct {
	ID      string           `json:"id"`
	Action  string           `json:"action" example:"backup"`
	Target  string           `json:"target" doc:"The volume, the node or the mirror, as the token of the task names it."`
	Token   string           `json:"token" doc:"The name of the token that has started it."`
	Tenant  string           `json:"tenant,omitempty"`
	Node    string           `json:"node" doc:"Runs the task."`
	State   string           `json:"state" enum:"running,succeeded,failed,canceled,lost" doc:"A task is lost if its node has died. The request may then be repeated."`
	Done    uint64           `json:"done" doc:"Bytes, or the objects of a drain. Other nodes learn it every 15 s."`
	Total   uint64           `json:"total" doc:"May grow."`
	Started time.Time        `json:"started"`
	Updated time.Time        `json:"updated"`
	Cancel  bool             `json:"cancel,omitempty" doc:"Somebody has asked it to stop."`
	Result  json.RawMessage  `json:"result,omitempty"`
	Error   *huma.ErrorModel `json:"error,omitempty"`
}

// A record is a task as the registry has it.
type record struct {
	Task
	Life sheep.Incarnation `json:"life"` // of its node
}

// started is the answer to a request that has started a task.
type started struct {
	Location string `header:"Location"`
	Body     Task
}

// tasks runs the tasks of one node.
type tasks struct {
	Parts
	table registry.Table[record]
	seats seats
	all   sync.WaitGroup

	mu     sync.Mutex
	jobs   map[string]*job // guarded by mu; by the id of the task
	closed bool            // guarded by mu
}

// A job is a task that runs in this node.
type job struct {
	cancel      context.CancelCauseFunc
	done, total uint64 // guarded by tasks.mu
}

var (
	errCanceled = errors.New("the task is canceled")
	errStopping = &admin.Error{Code: admin.Interrupted, Message: "The node is stopping: repeat the request at another one"}
)

func newTasks(parts Parts) *tasks {
	return &tasks{
		Parts: parts, table: registry.Table[record]{Store: parts.Store, Kind: "task"}, jobs: make(map[string]*job),
		seats: seats{each: maxTasksEach, all: maxTasks},
	}
}

// start records a task, and runs work in the background.
func (t *tasks) start(ctx context.Context, s *tenancy.Scope, action, target string, work func(context.Context, admin.Progress) (any, error)) (*started, error) {
	leave, err := t.seats.take(s.Tenant)
	if err != nil {
		return nil, fmt.Errorf("tasks: %w: wait until one has ended", err)
	}
	task := Task{ID: rand.Text(), Action: action, Target: target, Token: s.Name, Tenant: s.Tenant, Node: t.Node, State: running, Started: now(), Updated: now()}
	if err = t.prune(ctx, s.Tenant); err == nil {
		_, err = t.table.Update(ctx, task.ID, func(r *record, _ bool) error { *r = record{task, t.Life}; return nil })
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil && t.closed {
		err = errStopping
	}
	if err != nil {
		leave()
		return nil, err
	}
	life, cancel := context.WithCancelCause(context.Background())
	t.jobs[task.ID] = &job{cancel: cancel}
	t.all.Go(func() {
		defer leave()
		defer cancel(nil)
		t.run(life, task, work)
	})
	return &started{Prefix + "/tasks/" + task.ID, task}, nil
}

func now() time.Time { return time.Now().UTC().Truncate(time.Second) }

// prune deletes the oldest ended tasks of a tenant.
func (t *tasks) prune(ctx context.Context, tenant string) error {
	all, err := t.table.All(ctx)
	ended := slices.DeleteFunc(slices.Collect(maps.Values(all)), func(r record) bool { return r.Tenant != tenant || t.current(r).State == running })
	slices.SortFunc(ended, func(a, b record) int { return b.Updated.Compare(a.Updated) })
	for i := keptTasks; i < len(ended) && err == nil; i++ {
		_, err = t.table.Delete(ctx, ended[i].ID)
	}
	return err
}

// run does the work of a task, and keeps its record.
func (t *tasks) run(ctx context.Context, task Task, work func(context.Context, admin.Progress) (any, error)) {
	outcome := make(chan Task)
	go func(task Task) {
		outcome <- conclude(ctx, task, func() (any, error) { return work(ctx, t.progress(task.ID)) })
	}(task)
	for task.State == running {
		select {
		case task = <-outcome:
		case <-time.After(taskPause):
			t.tend(ctx, task)
		}
	}
	for err := t.save(task); err != nil && !t.isClosed(); err = t.save(task) {
		time.Sleep(time.Second)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.jobs, task.ID)
}

// conclude returns a task as it is after its work.
func conclude(ctx context.Context, task Task, work func() (any, error)) Task {
	result, err := work()
	if err == nil {
		task.Result, err = json.Marshal(result)
	}
	switch cause := context.Cause(ctx); {
	case err == nil:
		task.State = succeeded
	case errors.Is(cause, errCanceled):
		task.State = canceled
	case cause != nil:
		task.State, task.Error = failed, problemOf(ctx, cause)
	default:
		task.State, task.Error = failed, problemOf(ctx, err)
	}
	return task
}

func (t *tasks) progress(id string) admin.Progress {
	return func(done, total uint64) {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.jobs[id].done, t.jobs[id].total = done, total
	}
}

// tend cancels a task if its record asks for that, and saves its progress if that is due. After a
// failure the next call tries again.
func (t *tasks) tend(ctx context.Context, task Task) {
	r, exists, _ := t.table.Get(ctx, task.ID)
	if r.Cancel {
		t.cancel(task.ID)
	}
	if exists && t.current(r).Done != r.Done && time.Since(r.Updated) >= taskBeat {
		_ = t.save(task)
	}
}

// save writes the record of a task that runs here.
func (t *tasks) save(task Task) error {
	ctx, cancel := context.WithTimeout(context.Background(), saveTimeout)
	defer cancel()
	_, err := t.table.Update(ctx, task.ID, func(r *record, _ bool) error {
		task.Cancel, task.Updated = r.Cancel, now()
		*r = record{t.current(record{task, t.Life}), t.Life}
		return nil
	})
	return err
}

// current returns a task with the latest progress that this node knows.
func (t *tasks) current(r record) Task {
	if r.State == running && r.Life != t.Life && !t.Alive(r.Life) {
		r.State = lost
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if j := t.jobs[r.ID]; j != nil {
		r.Done, r.Total = j.done, j.total
	}
	return r.Task
}

func (t *tasks) cancel(id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if j := t.jobs[id]; j != nil {
		j.cancel(errCanceled)
	}
}

func (t *tasks) isClosed() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.closed
}

func (t *tasks) close() {
	defer t.all.Wait()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	for _, j := range t.jobs {
		j.cancel(errStopping)
	}
}
