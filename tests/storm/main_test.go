// Package storm_test runs a cluster of six machines under random faults, and checks what its clients saw.
package storm_test

import (
	"testing"

	"sheepdog/tests/lib/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
