package entity

import (
	"math"
	"math/big"
	"strconv"
	"strings"
)

// ParseFloat is like [strconv.ParseFloat] with a bit size of 64, but returns false instead of an
// error.
//
// The strconv package takes 20 to 40 µs, 500 times its usual cost, for subnormal numbers, numbers
// that barely overflow and some long mantissas. A client could fill an entity with such numbers, so
// ParseFloat converts them with integer arithmetic instead, in about 1 µs.
func ParseFloat(s string) (float64, bool) {
	if len(s) > maxShortMantissa || strings.ContainsAny(s, "eE") {
		if f, ok := parseHardFloat(s); ok {
			return f, !math.IsInf(f, 0)
		}
	}
	f, err := strconv.ParseFloat(s, 64)
	return f, err == nil
}

const (
	maxShortMantissa = 19  // number of decimal digits that a uint64 can always hold
	maxHardDigits    = 768 // number of decimal digits that can affect the rounding of a float64
	// Limits on the absolute value of a number's decimal exponent. If it exceeds maxEasyMagnitude,
	// the number may be subnormal or may overflow. If it exceeds maxHardMagnitude, the number
	// always rounds to zero or infinity.
	maxEasyMagnitude = 300
	maxHardMagnitude = 332
)

// parseHardFloat converts a decimal number that strconv would convert slowly, rounding to nearest
// even. It returns false for all other strings.
func parseHardFloat(s string) (float64, bool) {
	mantissa, negative := strings.CutPrefix(s, "-")
	exponent := 0
	if i := strings.IndexAny(mantissa, "eE"); i >= 0 {
		e, err := strconv.ParseInt(mantissa[i+1:], 10, 12)
		if err != nil {
			return 0, false
		}
		mantissa, exponent = mantissa[:i], int(e)
	}
	if len(mantissa) <= maxShortMantissa && max(exponent, -exponent)+len(mantissa) <= maxEasyMagnitude {
		return 0, false
	}
	whole, fraction, _ := strings.Cut(mantissa, ".")
	digits := strings.TrimLeft(whole+fraction, "0")
	exponent -= len(fraction)
	magnitude := max(exponent+len(digits), -exponent-len(digits))
	isEasy := len(digits) <= maxShortMantissa && magnitude <= maxEasyMagnitude
	exceedsLimits := len(digits) > maxHardDigits || magnitude > maxHardMagnitude
	if isEasy || exceedsLimits {
		return 0, false
	}
	if digits == "" || strings.Trim(digits, "0123456789") != "" {
		return 0, false
	}

	// The number equals digits × 10^exponent. Apply the factor 5^exponent with integer arithmetic,
	// and the factor 2^exponent as the float's binary exponent.
	var n, power big.Int
	n.SetString(digits, 10) // SetString cannot fail, because the digits were validated above.
	power.Exp(big.NewInt(5), big.NewInt(int64(max(exponent, -exponent))), nil)
	if exponent >= 0 {
		n.Mul(&n, &power)
	} else {
		// Shift n left before dividing it, so that the quotient has at least 64 bits. If the
		// division leaves a remainder, set the quotient's lowest bit so that it rounds correctly.
		shift := max(0, power.BitLen()-n.BitLen()+65)
		var remainder big.Int
		n.QuoRem(n.Lsh(&n, uint(shift)), &power, &remainder)
		if remainder.Sign() != 0 {
			n.SetBit(&n, 0, 1)
		}
		exponent -= shift
	}
	exact := new(big.Float).SetInt(&n)
	f, _ := exact.SetMantExp(exact, exponent).Float64()
	if negative {
		f = -f
	}
	return f, true
}
