// Package clients_test tries QEMU, tgt, vhost-user and raw connections against real daemons, with and without the cache.
package clients_test

import (
	"testing"

	"sheepdog/tests/lib/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
