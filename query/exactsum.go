package query

import (
	"math"
	"math/big"

	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// sumPrecision is the number of bits that hold any sum of float64 values exactly: the range of
	// their exponents, plus room for carries.
	sumPrecision = 2098 + 64
	largeSumSize = sumPrecision/8 + 64 // maximum memory of exactSum.large, in bytes
	maxPairTerm  = 0x1p900             // maximum magnitude of a term in exactSum.pair, so that it cannot overflow
)

// exactSum adds and subtracts numbers without rounding, so that the result does not depend on their
// order. The zero value is an empty sum.
type exactSum struct {
	small     int64      // sum of the integers, as long as it does not overflow
	pair      [2]float64 // rounded sum of the other numbers, and the sum of its rounding errors
	large     *big.Float // sum of everything else; nil if there is nothing else
	count     int64
	fractions int64 // number of terms that are not integers within int64
}

func (s *exactSum) add(n entity.Number) {
	s.count++
	if i, ok := n.Int(); ok {
		s.addInt(i, 1)
		return
	}
	s.fractions++
	s.addFloat(n.Float)
}

// addFloat adds x. The pair holds about 100 bits, so typical sums never need a [big.Float].
func (s *exactSum) addFloat(x float64) {
	if math.Abs(x) <= maxPairTerm {
		s.pair[0], x = twoSum(s.pair[0], x)
		s.pair[1], x = twoSum(s.pair[1], x)
	}
	if x != 0 {
		s.addLarge(big.NewFloat(x), 1)
	}
}

// twoSum returns the rounded sum of a and b and its exact rounding error (the 2Sum algorithm).
func twoSum(a, b float64) (sum, remainder float64) {
	sum = a + b
	fromB := sum - a
	return sum, (a - (sum - fromB)) + (b - fromB)
}

// addInt adds sign*i, where sign is 1 or -1.
func (s *exactSum) addInt(i, sign int64) {
	if sum := s.small + sign*i; i != math.MinInt64 && (sum > s.small) == (sign*i > 0) {
		s.small = sum
	} else {
		s.addLarge(new(big.Float).SetInt64(i), sign)
	}
}

func (s *exactSum) addLarge(x *big.Float, sign int64) {
	if s.large == nil {
		s.large = new(big.Float).SetPrec(sumPrecision)
	}
	if sign > 0 {
		s.large.Add(s.large, x)
	} else {
		s.large.Sub(s.large, x)
	}
}

// merge adds the terms of o if sign is 1, and removes them if it is -1. It returns the number of
// bytes by which s has grown.
func (s *exactSum) merge(o *exactSum, sign int64) (growth int) {
	wasSmall := s.large == nil
	s.count += sign * o.count
	s.fractions += sign * o.fractions
	for _, x := range o.pair {
		s.addFloat(float64(sign) * x)
	}
	s.addInt(o.small, sign)
	if o.large != nil {
		s.addLarge(o.large, sign)
	}
	return largeSumSize * bit(wasSmall && s.large != nil)
}

// digits returns a sum of integers that may exceed int64, and "" for any other sum.
func (s *exactSum) digits() string {
	if s.large == nil || s.fractions != 0 {
		return ""
	}
	return s.total().Text('f', 0)
}

// total returns the exact sum.
func (s *exactSum) total() *big.Float {
	// With 128 further bits, rounding the quotient cannot affect its later rounding to a float64.
	total := new(big.Float).SetPrec(sumPrecision + 128).SetInt64(s.small)
	for _, x := range s.pair {
		total.Add(total, big.NewFloat(x))
	}
	if s.large != nil {
		total.Add(total, s.large)
	}
	return total
}

// result returns the sum or the average, rounded once to the nearest float64. A sum of integers
// within int64 is not rounded. It returns false if the result is out of range, and for the average
// of no numbers.
func (s *exactSum) result(average bool) (entity.Number, bool) {
	switch {
	case average && s.count == 0:
		return entity.Number{}, false
	case !average && s.large == nil && s.fractions == 0:
		return entity.Int(s.small), true
	}
	total := s.total()
	if average {
		total.Quo(total, new(big.Float).SetInt64(s.count))
	} else if i, accuracy := total.Int64(); s.fractions == 0 && accuracy == big.Exact {
		return entity.Int(i), true
	}
	f, _ := total.Float64()
	return entity.Float(f), !math.IsInf(f, 0)
}
