// Package tier decides which tests run, and records why the others do not.
//
// The tests have four tiers: make quick, make test, make compat and make nightly. A test
// skips only through this package, and gives a Reason. The Makefile names the reasons that
// each tier expects. The command in tests/lib/summary fails the tier on any other skip.
package tier

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// A Reason is the kind of cause for which a test does not run.
type Reason string

// The Makefile uses these words.
const (
	Short      Reason = "short"       // the test is too slow for -short
	Nightly    Reason = "nightly"     // the test is too slow for make test
	Package    Reason = "package"     // a Debian package is missing; tests/deps.sh installs it
	CSheepdog  Reason = "c-sheepdog"  // the test needs C Sheepdog, or a QEMU with its driver
	OtherBuild Reason = "other-build" // the test needs the previous release, or a client newer than Debian's
	Root       Reason = "root"        // the test needs root
	Machine    Reason = "machine"     // the machine lacks a feature, such as FUSE, KVM or namespaces
	Race       Reason = "race"        // the race detector changes what the test counts
	Helper     Reason = "helper"      // the function is the child process of another test
)

// Reasons returns all reasons.
func Reasons() []Reason {
	return []Reason{Short, Nightly, Package, CSheepdog, OtherBuild, Root, Machine, Race, Helper}
}

// A Skipper is the part of testing.TB that skips.
type Skipper interface {
	Helper()
	Skipf(format string, args ...any)
}

// Skip ends the test as skipped. The message says in one line what is missing.
func Skip(t Skipper, why Reason, format string, args ...any) {
	t.Helper()
	t.Skipf("%s%s", why.prefix(), fmt.Sprintf(format, args...))
}

// Parse finds the reason and the message of Skip in a line of a test's output.
func Parse(line string) (why Reason, message string, ok bool) {
	for _, why := range Reasons() {
		if _, message, ok := strings.Cut(line, why.prefix()); ok {
			return why, strings.TrimSpace(message), true
		}
	}
	return "", "", false
}

func (r Reason) prefix() string { return "skip (" + string(r) + "): " }

// Long reports whether the tests take their long forms. make nightly sets
// SHEEP_TEST_LONG for that.
func Long() bool { return os.Getenv("SHEEP_TEST_LONG") != "" }

// Size returns the usual size of a test, or the long one in make nightly.
func Size[T any](usual, long T) T {
	if Long() {
		return long
	}
	return usual
}

// NightlyOnly skips the test outside of make nightly.
func NightlyOnly(t Skipper) {
	t.Helper()
	if !Long() {
		Skip(t, Nightly, "make nightly runs it, and so does SHEEP_TEST_LONG=1")
	}
}

// NotQuick skips the test in make quick. It does nothing in a program that is no test.
func NotQuick(t Skipper) {
	t.Helper()
	if testing.Testing() && testing.Short() {
		Skip(t, Short, "make test runs it")
	}
}

// NeedRoot skips the test unless root runs it. The action completes "only root can".
func NeedRoot(t Skipper, action string) {
	t.Helper()
	if os.Geteuid() != 0 {
		Skip(t, Root, "only root can %s", action)
	}
}
