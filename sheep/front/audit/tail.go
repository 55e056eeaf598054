package audit

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/report"
)

// The bounds of a Tail.
const (
	tailLines = 1000
	tailFresh = 500 // the latest ones, which always stay
	maxValue  = 512 // bytes
)

// A Tail keeps the latest audit lines of a node in memory, whatever the level of its log. It is
// a slog.Handler that ignores all other records. The tenant with the most lines loses its oldest one
// first, so no tenant pushes the history of the others out.
type Tail struct {
	life uint64

	mu    sync.Mutex
	lines []report.AuditLine // guarded by mu; the oldest first
	count uint64             // guarded by mu; of all lines so far
	share map[string]int     // guarded by mu; the number of lines, by tenantOf
	muted map[string]bool    // guarded by mu; by the text of the client
}

// NewTail returns an empty Tail.
func NewTail() *Tail {
	return &Tail{life: rand.Uint64(), share: make(map[string]int), muted: make(map[string]bool)}
}

// Mute leaves out the lines of a client until unmute is called. It is for a door that is itself
// a client of the node, and writes lines of its own.
func (t *Tail) Mute(c sheep.Client) (unmute func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.muted[c.String()] = true
	return sync.OnceFunc(func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.muted, c.String())
	})
}

// Report is the source of report.Audit.
func (t *Tail) Report(_ context.Context, cursor sheep.VDIID) (report.Audit, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	seen := slices.IndexFunc(t.lines, func(l report.AuditLine) bool { return cursor != 0 && report.AuditCursor(l.Number) == cursor })
	return report.Audit{Life: t.life, Lines: slices.Clone(t.lines[seen+1:])}, nil
}

// Handle implements slog.Handler.
func (t *Tail) Handle(_ context.Context, r slog.Record) error {
	if r.Message != message {
		return nil
	}
	fields := make(map[string]string)
	for a := range r.Attrs {
		value := a.Value.Resolve().String()
		fields[a.Key] = strings.Clone(value[:min(len(value), maxValue)])
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.muted[fields["client"]] {
		return nil
	}
	if len(t.lines) == tailLines {
		t.dropOne()
	}
	t.count++
	t.share[tenantOf(fields)]++
	t.lines = append(t.lines, report.AuditLine{Number: t.count, Time: r.Time, Fields: fields})
	return nil
}

// dropOne makes room for a line. The caller holds mu.
func (t *Tail) dropOne() {
	at, tenant, most := 0, "", 0
	for i := 0; i < tailLines-tailFresh && most <= tailLines/2; i++ { // nobody can have more than a majority
		if other := tenantOf(t.lines[i].Fields); t.share[other] > most {
			at, tenant, most = i, other, t.share[other]
		}
	}
	t.lines = slices.Delete(t.lines, at, at+1)
	if t.share[tenant]--; most == 1 {
		delete(t.share, tenant)
	}
}

// tenantOf returns the tenant of the token of a line, or else the prefix of its volume, or "".
func tenantOf(fields map[string]string) string {
	if prefix, _, ok := strings.Cut(fields["name"], "/"); ok && fields["tenant"] == "" {
		return prefix
	}
	return fields["tenant"]
}

// Enabled implements slog.Handler.
func (*Tail) Enabled(_ context.Context, level slog.Level) bool { return level == slog.LevelInfo }

// WithAttrs implements slog.Handler. A line has only the keys of its Event.
func (t *Tail) WithAttrs([]slog.Attr) slog.Handler { return t }

// WithGroup implements slog.Handler.
func (t *Tail) WithGroup(string) slog.Handler { return t }
