// Package tests runs the programs as their users do, with real processes, clients and
// failures. Package harness runs the daemons, powerfs takes the power from their
// disks, and load verifies the data. A test that lacks something skips through package tier.
package tests_test

import (
	"testing"

	"sheepdog/tests/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
