// Package durability_test kills daemons, cuts the power and damages copies, and then verifies every byte.
package durability_test

import (
	"testing"

	"sheepdog/tests/lib/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
