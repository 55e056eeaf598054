package nbd

import (
	"sync"
	"sync/atomic"
)

// The workers of a connection carry out the requests that may wait. They start on demand.
// Only the reading goroutine gives them requests.
type workers struct {
	tasks   chan *request
	running sync.WaitGroup
	started atomic.Int32
	ready   atomic.Int32 // workers that have no task, less tasks that have no worker
}

// give queues r for the next worker that is ready. If the queue is full, give calls watch
// before it waits, and the returned function afterwards.
func (w *workers) give(r *request, watch func() (stop func())) {
	if w.ready.Add(-1) < 0 && w.started.Load() < maxWorkers {
		w.ready.Add(1)
		w.started.Add(1)
		w.running.Go(w.work)
	}
	select {
	case w.tasks <- r:
	default:
		defer watch()()
		w.tasks <- r
	}
}

// work carries out requests until there are no more, or enough workers are
// ready. It is counted as ready when it starts.
func (w *workers) work() {
	defer w.started.Add(-1)
	for r := range w.tasks {
		r.run()
		r.send()
		if w.ready.Load() >= keepWorkers {
			return
		}
		w.ready.Add(1)
	}
}

// finish waits for all requests. Nobody gives another one afterwards.
func (w *workers) finish() {
	close(w.tasks)
	w.running.Wait()
}
