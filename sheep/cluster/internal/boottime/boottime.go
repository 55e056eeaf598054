// Package boottime reads the clock on which drivers count leases. Nobody can set
// CLOCK_BOOTTIME. Unlike the runtime's monotonic clock, it goes on while the machine
// sleeps, as do the clocks of the other machines.
package boottime

import "golang.org/x/sys/unix"

// Now returns the nanoseconds since the machine booted.
func Now() int64 {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		panic(err) // the clock exists in every kernel that runs Go
	}
	return ts.Nano()
}
