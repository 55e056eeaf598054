package main

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"syscall"

	"sheepdog/sheep/rpc/auth"
)

// signals handles the signals of a running sheep. The first SIGTERM or SIGINT stops
// the node in order, and the second ends the process at once. SIGHUP rotates the log
// and reloads the cluster keys.
type signals struct {
	log    *openLog
	keys   *auth.Keyring
	cancel context.CancelCauseFunc
	once   sync.Once
	done   chan struct{} // closed by stop
	wg     sync.WaitGroup

	stopping bool // of the goroutine
}

// handleSignals starts the handler. The caller ends it with stop.
func handleSignals(log *openLog, keys *auth.Keyring, cancel context.CancelCauseFunc) *signals {
	s := &signals{log: log, keys: keys, cancel: cancel, done: make(chan struct{})}
	c := make(chan os.Signal, 8)
	signal.Ignore(syscall.SIGPIPE, syscall.SIGUSR1)
	signal.Notify(c, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)
	s.wg.Go(func() { s.run(c) })
	return s
}

func (s *signals) run(c chan os.Signal) {
	for {
		select {
		case sig := <-c:
			s.act(sig)
		case <-s.done:
			signal.Ignore(syscall.SIGHUP) // its default is to end the process; an exec keeps it ignored
			signal.Stop(c)
			for {
				select {
				case sig := <-c:
					s.act(sig)
				default:
					return
				}
			}
		}
	}
}

func (s *signals) act(sig os.Signal) {
	switch {
	case sig == syscall.SIGHUP:
		if err := s.log.sink.Rotate(); err != nil {
			s.log.Error("the log could not be rotated", "err", err)
		}
		reloadKeys(s.keys, s.log.Logger)
	case s.stopping:
		s.log.Error("stopped immediately by a second signal", "signal", sig.String())
		os.Exit(1)
	default:
		s.stopping = true
		s.log.Info("stopping", "signal", sig.String())
		s.cancel(errStopped)
	}
}

// stop ends the handler after it has acted on all pending signals. A later SIGTERM or
// SIGINT kills the process, so none is lost during an exec. stop may be called twice.
func (s *signals) stop() {
	s.once.Do(func() { close(s.done) })
	s.wg.Wait()
}
