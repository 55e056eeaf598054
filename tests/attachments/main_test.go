// Package attachments_test checks with real clients who may write a volume: locks, fences, failovers and live migration.
package attachments_test

import (
	"testing"

	"sheepdog/tests/lib/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
