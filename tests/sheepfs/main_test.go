// Package sheepfs_test mounts sheepfs, and uses it as people and programs do.
package sheepfs_test

import (
	"testing"

	"sheepdog/tests/lib/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
