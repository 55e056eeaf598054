// Package membership_test starts, stops, cuts off and replaces nodes, with each driver.
package membership_test

import (
	"testing"

	"sheepdog/tests/lib/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
