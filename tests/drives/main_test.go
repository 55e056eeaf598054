// Package drives_test fills, unplugs and fails the drives of real daemons.
package drives_test

import (
	"testing"

	"sheepdog/tests/lib/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
