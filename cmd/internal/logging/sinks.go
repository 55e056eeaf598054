package logging

import (
	"fmt"
	"io"
	"log/syslog"
	"os"
	"sync"
	"syscall"
	"time"
)

// A Stream writes the log to an open file, as it does for a daemon in the
// foreground.
type Stream struct {
	journal bool // w leads to systemd's journal

	mu sync.Mutex
	w  io.Writer // guarded by mu
}

var _ Sink = (*Stream)(nil)

// NewStream returns a sink that writes each line to w with one call. If w leads to
// systemd's journal, each line begins with its priority, as sd-daemon(3) describes.
func NewStream(w io.Writer) *Stream { return &Stream{w: w, journal: isJournal(w)} }

// isJournal reports whether w is the file that systemd names in JOURNAL_STREAM. The variable
// alone proves nothing, because a child inherits it with another standard error.
func isJournal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	if err != nil {
		return false
	}
	st := info.Sys().(*syscall.Stat_t)
	return os.Getenv("JOURNAL_STREAM") == fmt.Sprintf("%d:%d", st.Dev, st.Ino)
}

// Emit writes a line.
func (s *Stream) Emit(sev Severity, line []byte) error {
	if s.journal {
		line = fmt.Appendf(nil, "<%d>%s", int(sev), line)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	_, err := s.w.Write(line)
	return err
}

// Rotate does nothing.
func (s *Stream) Rotate() error { return nil }

// Close does nothing: the caller of NewStream owns the writer.
func (s *Stream) Close() error { return nil }

// redial is the least time between two attempts to reach syslog.
const redial = 5 * time.Second

// A Syslog sends records to syslog. It drops them while syslog is unreachable.
type Syslog struct {
	dial func() (*syslog.Writer, error)

	mu   sync.Mutex
	w    *syslog.Writer // guarded by mu; nil while there is no system log
	last time.Time      // guarded by mu; of the last attempt to reach it
}

var _ Sink = (*Syslog)(nil)

// NewSyslog returns a sink for the local syslog, with program as the tag. An error
// means that syslog is unreachable now. The sink is usable even then, and tries again
// later.
func NewSyslog(program string) (*Syslog, error) {
	s := &Syslog{dial: func() (*syslog.Writer, error) { return syslog.New(syslog.LOG_DAEMON, program) }}
	return s, s.connect()
}

// connect dials syslog. The caller holds mu, or has not shared the sink yet.
func (s *Syslog) connect() error {
	s.last = time.Now()
	w, err := s.dial()
	if err != nil {
		return fmt.Errorf("reach the system log: %w", err)
	}
	s.w = w
	return nil
}

// Emit sends a line.
func (s *Syslog) Emit(sev Severity, line []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.w == nil {
		if time.Since(s.last) < redial {
			return nil
		}
		if err := s.connect(); err != nil {
			return err
		}
	}
	return send(s.w, sev, string(line))
}

// send calls the method of w for the severity.
func send(w *syslog.Writer, sev Severity, line string) error {
	switch sev {
	case Emerg:
		return w.Emerg(line)
	case Alert:
		return w.Alert(line)
	case Crit:
		return w.Crit(line)
	case Err:
		return w.Err(line)
	case Warning:
		return w.Warning(line)
	case Notice:
		return w.Notice(line)
	case Info:
		return w.Info(line)
	}
	return w.Debug(line)
}

// Rotate does nothing: the system's log is not ours.
func (s *Syslog) Rotate() error { return nil }

// Close ends the connection.
func (s *Syslog) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.w == nil {
		return nil
	}
	err := s.w.Close()
	s.w = nil
	return err
}
