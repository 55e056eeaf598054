// Package units parses and formats amounts of bytes, and parses durations.
//
// A size is a number and at most one letter: 256G, 1.5M, 0x100000, 1e6. The letters
// are powers of 1024. The grammar is that of C Sheepdog, but the arithmetic is exact.
// Parse refuses the empty string, negative numbers, inf and nan, which C takes for
// zero or for a huge size.
//
// There are two output forms, and scripts read both, so they never change. Raw gives
// plain bytes. Human gives megabytes or a larger unit.
package units

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"regexp"
	"strconv"
)

// ErrInvalid says that a string is not a size.
var ErrInvalid = errors.New("invalid size")

// maxLen bounds the input of Parse, and so the cost of its exact arithmetic.
const maxLen = 64

// The parts of a size: a hexadecimal number with a binary exponent or a decimal
// number with a decimal one, then the suffix.
var (
	hexSize = regexp.MustCompile(`^[ \t\n\v\f\r]*\+?0[xX]([0-9a-fA-F]*)(?:\.([0-9a-fA-F]*))?(?:[pP]([+-]?[0-9]+))?([bBkKmMgGtTpP]?)$`)
	decSize = regexp.MustCompile(`^[ \t\n\v\f\r]*\+?([0-9]*)(?:\.([0-9]*))?(?:[eE]([+-]?[0-9]+))?([bBkKmMgGtTpP]?)$`)
)

// Parse returns the number of bytes that s stands for, rounded down. It saturates at
// 2^64-1, so the caller's own limit refuses a huge size. An error matches ErrInvalid.
func Parse(s string) (uint64, error) {
	if len(s) > maxLen {
		return 0, fmt.Errorf("%w %q: too long", ErrInvalid, s[:maxLen]+"...")
	}
	m, base, radix := hexSize.FindStringSubmatch(s), 16, int64(2)
	if m == nil {
		m, base, radix = decSize.FindStringSubmatch(s), 10, 10
	}
	if m == nil || m[1]+m[2] == "" {
		return 0, fmt.Errorf("%w %q", ErrInvalid, s)
	}
	number, ok := new(big.Int).SetString(m[1]+m[2], base)
	if !ok {
		return 0, fmt.Errorf("%w %q", ErrInvalid, s)
	}
	exponent := exponentOf(m[3])
	if number.Sign() == 0 || exponent < -maxExponent {
		return 0, nil
	}
	if exponent > maxExponent {
		return math.MaxUint64, nil
	}
	digits := len(m[2])
	if base == 16 {
		digits *= 4 // the exponent of a hexadecimal number counts bits
	}
	return scale(number, radix, exponent-digits, shiftOf(m[4])), nil
}

// maxExponent bounds the exponents that Parse computes with. A number has at most
// maxLen digits, so any exponent beyond it gives 0 or saturates.
const maxExponent = 400

// exponentOf parses an exponent, and clamps it to just beyond ±maxExponent.
func exponentOf(s string) int {
	if s == "" {
		return 0
	}
	n, err := strconv.Atoi(s)
	if err != nil && s[0] == '-' {
		return -maxExponent - 1
	}
	if err != nil {
		return maxExponent + 1
	}
	return max(min(n, maxExponent+1), -maxExponent-1)
}

// shiftOf returns the power of two that a suffix stands for.
func shiftOf(suffix string) uint {
	switch suffix {
	case "k", "K":
		return 10
	case "m", "M":
		return 20
	case "g", "G":
		return 30
	case "t", "T":
		return 40
	case "p", "P":
		return 50
	}
	return 0
}

// scale returns number · radix^exponent · 2^shift, truncated and saturated.
func scale(number *big.Int, radix int64, exponent int, shift uint) uint64 {
	number.Lsh(number, shift)
	power := new(big.Int).Exp(big.NewInt(radix), big.NewInt(int64(max(exponent, -exponent))), nil)
	if exponent < 0 {
		number.Quo(number, power)
	} else {
		number.Mul(number, power)
	}
	if !number.IsUint64() {
		return math.MaxUint64
	}
	return number.Uint64()
}

// Human formats n bytes for people. The unit is the smallest, from MB on, that gives a
// number below 1024. A number below ten has one decimal.
func Human(n uint64) string {
	units := [...]string{"MB", "GB", "TB", "PB", "EB", "ZB", "YB"}
	v, i := float64(n)/(1<<20), 0
	for v >= 1024 {
		v, i = v/1024, i+1
	}
	if v >= 10 {
		return fmt.Sprintf("%.0f %s", v, units[i])
	}
	return fmt.Sprintf("%.1f %s", v, units[i])
}

// Raw prints n for scripts: plain bytes.
func Raw(n uint64) string { return strconv.FormatUint(n, 10) }

// Rate formats n bytes a second for people.
func Rate(n uint64) string {
	if n < 1<<20 {
		return fmt.Sprintf("%.0f KB/s", float64(n)/(1<<10))
	}
	return Human(n) + "/s"
}

// WholeSectors rounds the size of a disk up to a multiple of 512 bytes, because QEMU cannot
// write a partial sector. A size that would overflow stays as it is.
func WholeSectors(n uint64) uint64 {
	const sector = 512
	return max(n, (n+sector-1)&^(sector-1))
}
