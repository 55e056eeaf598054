// Package volumes_test runs snapshots, backups, deletions and erasure coding on volumes that are in use.
package volumes_test

import (
	"testing"

	"sheepdog/tests/lib/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
