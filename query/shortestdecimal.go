package query

import (
	"bytes"
	"math"
	"math/big"
	"math/bits"
	"strconv"
	"sync"
)

const (
	mantissaBits = 52 // number of stored bits in the mantissa of a float64
	fractionBits = 60 // number of binary places of the fixed-point numbers in this file
	fixedOne     = 1 << fractionBits
)

// decimalScale describes the floats that have the same binary exponent.
type decimalScale struct {
	exponent int // greatest power of ten that does not exceed the distance between these floats
	// distance is in units of 10^exponent, so it is between 1 and 10. It is a fixed-point number,
	// whose next 64 binary places are in rest.
	distance, rest uint64
}

// decimalScales returns the scales, indexed by the exponent bits of a normal float64.
var decimalScales = sync.OnceValue(func() *[2047]decimalScale {
	var scales [2047]decimalScale
	for i := range scales {
		binary := i - 1023 - mantissaBits
		decimal := int(math.Floor(float64(binary) * math.Log10(2)))
		shift := binary + fractionBits + 64
		n := powerOfTen(max(-decimal, 0))
		n.Lsh(n, uint(max(shift, 0)))
		n.Quo(n, powerOfTen(max(decimal, 0)))
		n.Rsh(n, uint(max(-shift, 0)))
		high, low := n.QuoRem(n, new(big.Int).Lsh(big.NewInt(1), 64), new(big.Int))
		scales[i] = decimalScale{exponent: decimal, distance: high.Uint64(), rest: low.Uint64()}
	}
	return &scales
})

func powerOfTen(n int) *big.Int { return new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(n)), nil) }

// shortestDecimal returns the number that [strconv.FormatFloat] prints for f, as digits ×
// 10^exponent. f must be positive and finite. The digits can have trailing zeros.
//
// Formatting would make a sum from an index about 50% slower. shortestDecimal therefore
// approximates f in decimal, and formats it only if the approximation could affect the result.
func shortestDecimal(f float64) (digits uint64, exponent int) {
	raw := math.Float64bits(f)
	if raw>>mantissaBits == 0 { // The number is subnormal.
		return formattedDecimal(f)
	}
	scale := &decimalScales()[raw>>mantissaBits]
	mantissa := raw%(1<<mantissaBits) + 1<<mantissaBits
	high, low := bits.Mul64(mantissa, scale.distance)
	extra, _ := bits.Mul64(mantissa, scale.rest)
	low, carry := bits.Add64(low, extra, 0)
	whole := int64((high+carry)<<(64-fractionBits) | low>>fractionBits)
	fraction := int64(low % fixedOne)

	// The numbers between whole+lower and whole+upper round to f. The float below a power of two
	// is closer than the one above.
	isPowerOfTwo := mantissa == 1<<mantissaBits
	upper := fraction + int64(scale.distance/2)
	lower := fraction - int64(scale.distance/2>>bit(isPowerOfTwo))
	if isAlmostWhole(lower) || isAlmostWhole(upper) {
		return formattedDecimal(f)
	}

	// The range has at most one multiple of ten, which is then the shortest number. Otherwise the
	// result is the nearest integer.
	multiple := (whole + upper>>fractionBits) / 10 * 10
	if multiple > whole+lower>>fractionBits {
		return uint64(multiple), scale.exponent
	}
	nearest := fraction + fixedOne/2
	if isPowerOfTwo || isAlmostWhole(nearest) {
		return formattedDecimal(f)
	}
	return uint64(whole + nearest>>fractionBits), scale.exponent
}

// isAlmostWhole reports whether a fixed-point number could be an integer, given that truncation
// has changed it by less than 4 in the last place.
func isAlmostWhole(n int64) bool { return uint64(n+4)%fixedOne <= 8 }

// formattedDecimal is like [shortestDecimal], but always formats f.
func formattedDecimal(f float64) (digits uint64, exponent int) {
	var buffer [32]byte
	text := strconv.AppendFloat(buffer[:0], f, 'e', -1, 64)
	end := bytes.LastIndexByte(text, 'e')
	exponent, _ = strconv.Atoi(string(text[end+1:])) // The exponent is always valid.
	digits = uint64(text[0] - '0')
	for i := len("0."); i < end; i++ {
		digits = 10*digits + uint64(text[i]-'0')
		exponent--
	}
	return digits, exponent
}
