// Package compat_test runs our programs beside those of C Sheepdog.
package compat_test

import (
	"testing"

	"sheepdog/tests/lib/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
