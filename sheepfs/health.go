package sheepfs

import (
	"context"
	"fmt"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/health"
)

// healthTimeout bounds how long the answer takes.
const healthTimeout = 10 * time.Second

// health shows one word, then the reasons. It never fails: operators read it when all
// else does.
func (t *FS) health(ctx context.Context) (content, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, min(t.cfg.Timeout, healthTimeout), errTimeout)
	defer cancel()
	c := t.remote()
	defer c.Close()
	report := health.Diagnose(ctx, c)
	var b strings.Builder
	fmt.Fprintln(&b, report.Level)
	for _, r := range report.Reasons {
		fmt.Fprintln(&b, sheep.Printable(r))
	}
	return text(b.String()), nil
}
