package query

import (
	"math"
	"math/big"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

// numberKinds generates the kinds of numbers that take different paths through a [decimalSum].
var numberKinds = []func(r *rand.Rand) entity.Number{
	func(r *rand.Rand) entity.Number { return entity.Float(float64(r.IntN(20_000)-10_000) / 100) },
	func(r *rand.Rand) entity.Number { return entity.Int(int64(r.Uint64()) >> r.IntN(3)) },
	func(r *rand.Rand) entity.Number { return entity.Float(math.Ldexp(2*r.Float64()-1, r.IntN(120)-50)) },
	func(r *rand.Rand) entity.Number { return entity.Float(math.Ldexp(2*r.Float64()-1, r.IntN(2098)-1074)) },
	func(r *rand.Rand) entity.Number { // Few significant bits cause ties.
		return entity.Float(math.Ldexp(float64(r.Int64N(2<<r.IntN(53))), -r.IntN(60)))
	},
	func(r *rand.Rand) entity.Number {
		limits := []float64{math.MaxFloat64, -math.MaxFloat64, 5e-324, -5e-324, math.MinInt64, 1 << 63, 1e23, 0}
		return entity.Float(limits[r.IntN(len(limits))])
	},
}

// decimalOf returns the value with which a number counts in a sum.
func decimalOf(n entity.Number) *big.Rat {
	if i, ok := n.Int(); ok {
		return big.NewRat(i, 1)
	}
	r, _ := new(big.Rat).SetString(strconv.FormatFloat(n.Float, 'e', -1, 64))
	return r
}

func TestDecimalSumMatchesRationalArithmetic(t *testing.T) {
	for seed := range uint64(210) {
		r := rand.New(rand.NewPCG(seed, 0))
		terms := make([]entity.Number, 12)
		for i := range terms {
			kind := int(seed) % (len(numberKinds) + 1)
			if kind == len(numberKinds) {
				kind = r.IntN(kind)
			}
			terms[i] = numberKinds[kind](r)
		}
		var sum decimalSum
		var want big.Rat
		for _, sign := range []int64{1, -1} {
			for _, i := range r.Perm(len(terms)) {
				var term decimalSum
				term.add(terms[i])
				sum.merge(&term, sign)
				want.Add(&want, new(big.Rat).Mul(decimalOf(terms[i]), big.NewRat(sign, 1)))
				checkSum(t, &sum, &want)
			}
		}
	}
}

func checkSum(t *testing.T, s *decimalSum, exact *big.Rat) {
	t.Helper()
	rounded := func(r *big.Rat) string {
		f, _ := r.Float64()
		if math.IsInf(f, 0) {
			f, _ = new(big.Rat).Quo(r, new(big.Rat).SetInt(blockFactors[1])).Float64()
			return hugeCell(f).spelling
		}
		c := numberCell(entity.Float(f))
		return string(c.appendJSON(nil))
	}
	want := strings.TrimSuffix(strings.TrimRight(exact.FloatString(340), "0"), ".")
	if len(want) > maxSumLength {
		want = rounded(exact)
	}
	sum := s.sum()
	if got := string(sum.appendJSON(nil)); got != want {
		t.Fatalf("got the sum %s, want %s", got, want)
	}
	want = "null"
	if s.count > 0 {
		want = rounded(new(big.Rat).Quo(exact, big.NewRat(s.count, 1)))
	}
	average := s.average()
	if got := string(average.appendJSON(nil)); got != want {
		t.Fatalf("got the average %s, want %s", got, want)
	}
}

func TestShortestDecimalMatchesStrconv(t *testing.T) {
	normalize := func(digits uint64, exponent int) [2]int {
		for ; digits%10 == 0; digits /= 10 {
			exponent++
		}
		return [2]int{int(digits), exponent}
	}
	check := func(f float64) {
		if f == 0 {
			return
		}
		if got, want := normalize(shortestDecimal(f)), normalize(formattedDecimal(f)); got != want {
			t.Fatalf("%v: got %v, want %v", f, got, want)
		}
	}
	for exponent := -1074; exponent < 1023; exponent++ {
		for _, f := range []float64{math.Ldexp(1, exponent), math.Pow10(exponent % 308)} {
			check(f)
			check(math.Nextafter(f, 0))
			check(math.Nextafter(f, 2*f))
		}
	}
	r := rand.New(rand.NewPCG(1, 0))
	for i := range 300_000 {
		check(math.Abs(numberKinds[i%len(numberKinds)](r).Float))
	}
}

func TestSumOfPricesDoesNotAllocate(t *testing.T) {
	var sum decimalSum
	for cents := range 100_000 {
		sum.add(entity.Float(float64(cents) / 100))
	}
	if sum.far != nil {
		t.Errorf("the sum has %d additional blocks", len(sum.far))
	}
}
