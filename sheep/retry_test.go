package sheep_test

import (
	"context"
	"fmt"
	"testing"

	"sheepdog/sheep"
)

func TestWhoMayRetry(t *testing.T) {
	for _, tt := range []struct {
		name string
		err  error
		want sheep.Retry
	}{
		{"success is final", nil, 0},
		{"a full disk is final", sheep.ErrNoSpace, 0},
		{"a cancelled request is final", context.Canceled, 0},
		{"an overtaken write is final", sheep.ErrOvertaken, 0},
		{"the fan-out never retries a refused generation", sheep.ErrStaleOwner, sheep.NextOwner},
		{"a gateway follows the owner", &sheep.NotOwnerError{VDI: 1}, sheep.NextOwner},
		{"an old epoch does not move a client", fmt.Errorf("write: %w", &sheep.StaleEpochError{Sent: 1, Current: 2}), sheep.NextEpoch | sheep.NextOwner},
		{"a client avoids a node with an empty store", sheep.ErrWaitForFormat, sheep.NextEpoch | sheep.OtherGateway},
		{"everybody avoids a killed node", sheep.ErrKilled, sheep.NextEpoch | sheep.NextOwner | sheep.OtherGateway},
	} {
		var got sheep.Retry
		for _, way := range []sheep.Retry{sheep.NextEpoch, sheep.NextOwner, sheep.OtherGateway} {
			if way.MayCure(tt.err) {
				got |= way
			}
		}
		if got != tt.want {
			t.Errorf("%s: got ways %03b, want %03b", tt.name, got, tt.want)
		}
	}
}
