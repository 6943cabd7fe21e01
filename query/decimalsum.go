package query

import (
	"encoding/binary"
	"math"
	"math/big"
	"math/bits"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/storage/entity"
)

const (
	blockDigits  = 28           // number of decimal exponents that share a [sumBlock]
	nearExponent = -blockDigits // exponent of decimalSum.near
	sumBlockSize = 40           // memory of a [sumBlock], in bytes
	maxSumLength = 40           // length of the longest sum that is not rounded, in bytes
)

// powersOfFive holds 5^i at index i.
var powersOfFive = func() (powers [blockDigits]uint64) {
	powers[0] = 1
	for i := 1; i < len(powers); i++ {
		powers[i] = 5 * powers[i-1]
	}
	return powers
}()

// blockFactors holds 10^(i×blockDigits) at index i, for as many places as a float64 can have.
var blockFactors = func() (factors [13]*big.Int) {
	for i := range factors {
		factors[i] = powerOfTen(i * blockDigits)
	}
	return factors
}()

// decimalSum adds and subtracts numbers in decimal and without rounding, so that the result does
// not depend on their order. An integer within int64 counts exactly, and any other number as its
// shortest decimal form. The zero value is an empty sum.
//
// The sum is the total of its parts. Each term changes one part, so its cost does not depend on the
// magnitude of the other terms.
type decimalSum struct {
	integers int64      // sum of the integers, as long as it does not overflow
	near     int256     // sum of the terms with 1 to 28 decimal places, in units of 10^nearExponent
	far      []sumBlock // sums of the other terms; the range of a float64 needs at most 24 blocks
	count    int64
}

// sumBlock is the sum of the terms whose last digit is in a range of blockDigits positions.
type sumBlock struct {
	exponent int    // first position of the range; a multiple of blockDigits
	units    int256 // in units of 10^exponent
}

func (s *decimalSum) add(n entity.Number) {
	s.count++
	if i, ok := n.Int(); ok {
		s.addInt(i, 1)
		return
	}
	digits, exponent := shortestDecimal(math.Abs(n.Float))
	offset := (exponent%blockDigits + blockDigits) % blockDigits
	s.block(exponent-offset).addScaled(digits, uint(offset), n.Float < 0)
}

// addInt adds sign*i, where sign is 1 or -1.
func (s *decimalSum) addInt(i, sign int64) {
	sum := s.integers + sign*i
	if i != math.MinInt64 && (sum > s.integers) == (sign*i > 0) {
		s.integers = sum
		return
	}
	s.block(0).addScaled(magnitude(i), 0, (i < 0) != (sign < 0))
}

// magnitude returns the absolute value of i. It is also correct for the smallest int64.
func magnitude(i int64) uint64 { return uint64(max(i, -i)) }

// block returns the part that counts units of 10^exponent, and creates it if necessary.
func (s *decimalSum) block(exponent int) *int256 {
	if exponent == nearExponent {
		return &s.near
	}
	for i := range s.far {
		if s.far[i].exponent == exponent {
			return &s.far[i].units
		}
	}
	s.far = append(s.far, sumBlock{exponent: exponent})
	return &s.far[len(s.far)-1].units
}

// merge adds the terms of o if sign is 1, and removes them if it is -1. It returns the number of
// bytes by which s has grown.
func (s *decimalSum) merge(o *decimalSum, sign int64) (growth int) {
	before := cap(s.far)
	s.count += sign * o.count
	s.addInt(o.integers, sign)
	s.near.add(&o.near, sign < 0)
	for i := range o.far {
		s.block(o.far[i].exponent).add(&o.far[i].units, sign < 0)
	}
	return sumBlockSize * (cap(s.far) - before)
}

// total returns the exact sum as units × 10^exponent. The exponent is not positive.
func (s *decimalSum) total() (units *big.Int, exponent int) {
	var integers int256
	integers.addScaled(magnitude(s.integers), 0, s.integers < 0)
	blocks := append([]sumBlock{{0, integers}, {nearExponent, s.near}}, s.far...)
	slices.SortFunc(blocks, func(x, y sumBlock) int { return y.exponent - x.exponent })
	units = new(big.Int)
	exponent = blocks[0].exponent
	var term big.Int
	for i := range blocks {
		for ; exponent > blocks[i].exponent; exponent -= blockDigits {
			units.Mul(units, blockFactors[1])
		}
		units.Add(units, blocks[i].units.toBig(&term))
	}
	return units, exponent
}

// sum returns the sum. The cell has all digits, in the form that an increment stores, or the result
// of [roundedQuotient] if they exceed maxSumLength.
func (s *decimalSum) sum() cell {
	if s.near == (int256{}) && len(s.far) == 0 {
		return numberCell(entity.Int(s.integers))
	}
	units, exponent := s.total()
	// Formatting hundreds of digits is slow. A digit has less than 4 bits, and each trailing zero
	// is also one in binary.
	hasLongWhole := units.BitLen() > 4*(maxSumLength-exponent)
	hasLongFraction := units.Sign() != 0 && int(units.TrailingZeroBits()) < -exponent-maxSumLength
	if hasLongWhole || hasLongFraction {
		return roundedQuotient(units, exponent, 1)
	}
	text := formatDecimal(units, exponent)
	if len(text) > maxSumLength {
		return roundedQuotient(units, exponent, 1)
	}
	n, _ := entity.ParseNumber(text) // A number of this length is finite.
	c := numberCell(n)
	c.spelling = text
	return c
}

// average returns the float64 that is nearest to the mean, or null if there are no terms.
func (s *decimalSum) average() cell {
	if s.count == 0 {
		return cell{}
	}
	units, exponent := s.total()
	return roundedQuotient(units, exponent, s.count)
}

// roundedQuotient returns units × 10^exponent / count with the precision of a float64, but without
// its upper limit. The first two arguments must be results of [decimalSum.total].
func roundedQuotient(units *big.Int, exponent int, count int64) cell {
	divisor := new(big.Int).Mul(big.NewInt(count), blockFactors[-exponent/blockDigits])
	f := nearestFloat(units, divisor)
	if math.IsInf(f, 0) {
		return hugeCell(nearestFloat(units, divisor.Mul(divisor, blockFactors[1])))
	}
	return numberCell(entity.Float(f))
}

// hugeCell returns the cell for scaled × 10^blockDigits, which must exceed the range of a float64.
// Its Number is infinite, so its String holds bytes that order it among such cells.
func hugeCell(scaled float64) cell {
	digits, exponent, _ := strings.Cut(strconv.FormatFloat(scaled, 'e', -1, 64), "e+")
	power, _ := strconv.Atoi(exponent)
	c := numberCell(entity.Float(math.Copysign(math.Inf(1), scaled)))
	c.spelling = digits + "e+" + strconv.Itoa(power+blockDigits)
	c.String = string(binary.BigEndian.AppendUint64(nil, math.Float64bits(math.Abs(scaled))))
	return c
}

// nearestFloat returns the float64 that is nearest to units / divisor, or an infinity if it is out
// of range. The divisor must be positive.
func nearestFloat(units, divisor *big.Int) float64 {
	// Truncate the quotient to at least 64 bits. If that drops a remainder, set the lowest bit so
	// that the quotient is not mistaken for a tie.
	shift := max(0, divisor.BitLen()-units.BitLen()+65)
	quotient := new(big.Int).Abs(units)
	quotient.Lsh(quotient, uint(shift))
	_, remainder := quotient.QuoRem(quotient, divisor, new(big.Int))
	if remainder.Sign() != 0 {
		quotient.SetBit(quotient, 0, 1)
	}
	exact := new(big.Float).SetInt(quotient)
	f, _ := exact.SetMantExp(exact, -shift).Float64()
	return f * float64(units.Sign())
}

// formatDecimal returns units × 10^exponent as a JSON number without an exponent or trailing zeros
// in the fraction. The exponent must not be positive.
func formatDecimal(units *big.Int, exponent int) string {
	digits, negative := strings.CutPrefix(units.String(), "-")
	digits = strings.Repeat("0", max(0, 1-exponent-len(digits))) + digits
	point := len(digits) + exponent
	text := strings.Repeat("-", bit(negative)) + digits[:point] + "." + strings.TrimRight(digits[point:], "0")
	return strings.TrimSuffix(text, ".")
}

// int256 is an integer in two's complement, with the least significant word first. A term has at
// most 154 bits, so a sum cannot overflow.
type int256 [4]uint64

// add adds y to x, or subtracts it.
func (x *int256) add(y *int256, subtract bool) { x.addWords(y[0], y[1], y[2], y[3], subtract) }

// addScaled adds digits × 10^n to x, or subtracts it. n must be less than blockDigits.
func (x *int256) addScaled(digits uint64, n uint, subtract bool) {
	high, low := bits.Mul64(digits, powersOfFive[n])
	x.addWords(low<<n, high<<n|low>>(64-n), high>>(64-n), 0, subtract)
}

func (x *int256) addWords(y0, y1, y2, y3 uint64, subtract bool) {
	carry := uint64(bit(subtract)) // Negation inverts all bits and adds 1.
	invert := -carry
	x[0], carry = bits.Add64(x[0], y0^invert, carry)
	x[1], carry = bits.Add64(x[1], y1^invert, carry)
	x[2], carry = bits.Add64(x[2], y2^invert, carry)
	x[3], _ = bits.Add64(x[3], y3^invert, carry)
}

// toBig sets n to x and returns n.
func (x *int256) toBig(n *big.Int) *big.Int {
	negative := int64(x[3]) < 0
	var absolute int256
	absolute.add(x, negative)
	var encoded [32]byte
	for i, word := range absolute {
		binary.BigEndian.PutUint64(encoded[24-8*i:], word)
	}
	n.SetBytes(encoded[:])
	if negative {
		n.Neg(n)
	}
	return n
}
