package recovery

import (
	"context"
	"fmt"
	"testing"
)

func TestAnObjectDoesNotWaitWithTheErrorOfAnother(t *testing.T) {
	var l waitList
	ctx, cancel := context.WithCancelCause(t.Context())
	failure := fmt.Errorf("object 1: %w", errNoCopy)
	l.noteAttempt(ctx, 1, failure)
	cancel(failure)
	l.noteAttempt(ctx, 2, fmt.Errorf("state of object 2: %w", context.Cause(ctx)))
	if len(l.all) != 1 || l.all[1].Err != failure {
		t.Errorf("waiting: %v, want only object 1", l.all)
	}
}
