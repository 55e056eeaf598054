// Package nbd_test tries the NBD server with QEMU, libnbd, fio and the kernel.
package nbd_test

import (
	"testing"

	"sheepdog/tests/lib/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
