package units

import (
	"errors"
	"strconv"
	"strings"
	"time"
)

// day is the unit d of a duration.
const day = 24 * time.Hour

// maxDays keeps a duration far from an overflow.
const maxDays = 36500

var errDuration = errors.New("not a duration such as 90s, 10m, 1h30m or 2d")

// ParseDuration parses a number of seconds, or numbers with the units d, h, m, s and ms, such
// as 1d12h. The result is positive. Every option and command that takes a duration uses it.
func ParseDuration(s string) (time.Duration, error) {
	if n, err := strconv.ParseUint(s, 10, 31); err == nil && n > 0 {
		return time.Duration(n) * time.Second, nil
	}
	var days uint64
	var rest time.Duration
	var err error
	if before, after, ok := strings.Cut(s, "d"); ok {
		days, err = strconv.ParseUint(before, 10, 31)
		s = after
	}
	if err == nil && s != "" {
		rest, err = time.ParseDuration(s)
	}
	if err != nil || days > maxDays || rest < 0 || rest > maxDays*day || days == 0 && rest == 0 {
		return 0, errDuration
	}
	return time.Duration(days)*day + rest, nil
}
