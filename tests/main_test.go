// Package tests runs the programs as their users do, with real processes, clients and
// failures. Package harness runs the daemons, powerfs takes the power from their
// disks, and load verifies the data. A test is skipped if it needs a program that is
// not installed; make test installs them.
package tests_test

import (
	"testing"

	"sheepdog/tests/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
