package world

import (
	"sync"
	"time"
)

// maxWatching bounds the unanswered reads of a watcher.
const maxWatching = 32

// startWatchers gives each node a reader that reads what a guest has just changed, or is changing. It keeps
// its connection however long the answers take. So it finds a node that answers from stale
// memory while its other requests wait.
func (d *disk) startWatchers(clients *sync.WaitGroup) {
	for _, m := range d.w.machines {
		g, changes := d.newGuest("watcher", false), make(chan span, maxWatching)
		g.native, g.stays, g.gateway = false, true, m
		d.watchers = append(d.watchers, changes)
		clients.Go(func() {
			for !d.w.calm.Load() {
				if g.connect() == nil {
					g.watch(changes)
				}
			}
		})
	}
}

// announce has the watchers read s.
func (d *disk) announce(s span) {
	for _, changes := range d.watchers {
		offer(changes, s)
	}
}

// offer sends v unless that would wait.
func offer[T any](c chan<- T, v T) {
	select {
	case c <- v:
	default:
	}
}

// watch reads the changed cells until a read fails or the faults stop.
func (g *guest) watch(changes <-chan span) {
	type answer struct {
		request
		err error
	}
	dev, answers, open := g.dev, make(chan answer, maxWatching), 0
	for !g.w.calm.Load() || open > 0 {
		select {
		case s := <-changes:
			if open < maxWatching && !g.w.calm.Load() {
				r := g.judgedRead(s)
				open++
				go func() { answers <- answer{r, r.do(dev)} }()
			}
		case a := <-answers:
			open--
			if a.answered(a.err); a.err != nil {
				g.leave(a.err)
				return
			}
		case <-time.After(time.Second):
		}
	}
	g.close()
}
