package cli

import (
	"errors"
	"net"
	"strconv"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/units"
)

// checkAddress accepts an IP address, unix:PATH, or a host name that resolves.
func checkAddress(s string) error {
	if strings.HasPrefix(s, "unix:") && len(s) > len("unix:") || net.ParseIP(s) != nil {
		return nil
	}
	if _, err := net.LookupHost(s); s == "" || err != nil {
		return Fail(ExitFailure, "Invalid ip address %s", s)
	}
	return nil
}

func checkPort(s string) error {
	n, err := strconv.ParseUint(strings.TrimPrefix(strings.TrimLeft(s, " \t"), "+"), 10, 16)
	if err != nil || n == 0 {
		return Fail(ExitUsage, "Invalid port number '%s'", s)
	}
	return nil
}

// ParsePositive parses a positive number, or fails with the complaint.
func ParsePositive(s, complaint string) (int64, error) {
	n, err := strconv.ParseInt(s, 10, 32)
	if err != nil || n <= 0 {
		return 0, Fail(ExitFailure, "%s", complaint)
	}
	return n, nil
}

// ParseSize parses a size argument.
func ParseSize(arg string) (uint64, error) {
	n, err := units.Parse(arg)
	if err != nil {
		return 0, BadUsage("Invalid size '%s'", arg).
			And("You may use B, K, M, G, T or P suffixes for bytes, kilobytes, megabytes, gigabytes, terabytes and petabytes.")
	}
	return n, nil
}

// maxDuration bounds durations on the command line.
const maxDuration = 365 * 24 * time.Hour

// Positive returns a parser of positive numbers that fails with the complaint.
func Positive(complaint string) func(string) (int64, error) {
	return func(s string) (int64, error) { return ParsePositive(s, complaint) }
}

// ParseDuration parses a positive duration of at most a year.
func ParseDuration(arg string) (time.Duration, error) {
	d, err := units.ParseDuration(arg)
	if err != nil || d > maxDuration {
		return 0, Fail(ExitUsage, "Invalid duration '%s': use 90s, 10m, 1h30m or 2d", arg)
	}
	return d, nil
}

// forEver is the argument that switches a deadline off. The wire has 0 for it.
const forEver = "forever"

// ParseDeadline parses a duration, or "forever" as 0.
func ParseDeadline(arg string) (time.Duration, error) {
	if arg == forEver {
		return 0, nil
	}
	return ParseDuration(arg)
}

// DeadlineText is the inverse of ParseDeadline.
func DeadlineText(d admin.Duration) string {
	if d == 0 {
		return forEver
	}
	return d.Short()
}

// ParseOnOff parses "on" or "off".
func ParseOnOff(arg string) (bool, error) {
	if arg != "on" && arg != "off" {
		return false, BadUsage("Please specify 'on' or 'off', not '%s'", arg)
	}
	return arg == "on", nil
}

// OnOff is the inverse of ParseOnOff.
func OnOff(on bool) string {
	if on {
		return "on"
	}
	return "off"
}

// ParsePolicy parses N, a number of copies, or D:P, an erasure code.
func ParsePolicy(s string) (sheep.Policy, error) {
	invalid := Fail(ExitFailure, "Invalid parameter %s", s).
		And("To create replicated vdi, set -c x").
		And("  x(1 to 31)   - number of replicated copies").
		And("To create erasure coded vdi, set -c x:y").
		And("  x(2,4,8,16)  - number of data strips").
		And("  y(1 to 15)   - number of parity strips")
	policy, err := sheep.ParsePolicy(s)
	if err != nil {
		return policy, invalid
	}
	return policy, nil
}

// ParseShift parses a block size shift.
func ParseShift(s string) (uint8, error) {
	n, err := strconv.ParseUint(s, 10, 64)
	if err != nil && !errors.Is(err, strconv.ErrRange) || n < sheep.MinBlockShift {
		return 0, Fail(ExitFailure, "Object Size is larger than 2^20. Please set shift bit larger than 20")
	}
	if n > sheep.MaxBlockShift {
		return 0, Fail(ExitFailure, "Object Size is limited to 2^31. Please set shift bit lower than 31")
	}
	return uint8(n), nil
}

// ParseOID parses the hexadecimal id of an object.
func ParseOID(s string) (*admin.ObjectID, error) {
	n, err := strconv.ParseUint(strings.TrimPrefix(strings.ToLower(s), "0x"), 16, 64)
	if err != nil {
		return nil, Fail(ExitFailure, "object id must be a hex integer")
	}
	return new(admin.ObjectID(n)), nil
}
