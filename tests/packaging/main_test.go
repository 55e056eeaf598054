// Package packaging_test tries what is shipped: the packages, the tutorial, the demo, the alerts and the status page.
package packaging_test

import (
	"testing"

	"sheepdog/tests/lib/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
