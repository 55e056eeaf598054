package auth

import (
	"log/slog"
	"sync/atomic"
	"time"
)

// warnEvery is the least time between two warnings of a RefusalLog.
const warnEvery = 10 * time.Second

// A RefusalLog logs refusals so that a stranger cannot fill the disk with them. One refusal
// in ten seconds is a warning, and the others are debug lines. The zero value works.
type RefusalLog struct {
	warned atomic.Pointer[time.Time]
}

// Log logs a refusal, with the arguments of slog.Logger.Warn.
func (r *RefusalLog) Log(log *slog.Logger, msg string, args ...any) {
	last := r.warned.Load()
	if (last == nil || time.Since(*last) >= warnEvery) && r.warned.CompareAndSwap(last, new(time.Now())) {
		log.Warn(msg, args...)
		return
	}
	log.Debug(msg, args...)
}
