package query

import (
	"math"
	"math/big"
	"math/rand/v2"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestExactSumMatchesRationalArithmetic(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		exponents := [][2]int{{0, 10}, {-80, 80}, {-1074, -1000}, {890, 1025}, {-1074, 1025}}[seed%5]
		var sum exactSum
		var exact big.Rat
		terms := make([]float64, 20)
		for i := range terms {
			terms[i] = math.Ldexp(2*r.Float64()-1, exponents[0]+r.IntN(exponents[1]-exponents[0]))
		}
		for _, sign := range []int64{1, -1} {
			for _, i := range r.Perm(len(terms)) {
				var term exactSum
				term.add(entity.Float(terms[i]))
				sum.merge(&term, sign)
				want, _ := exact.Add(&exact, new(big.Rat).SetFloat64(float64(sign)*terms[i])).Float64()
				if got, ok := sum.result(false); ok == math.IsInf(want, 0) || ok && got.Float != want {
					t.Fatalf("seed %d: got %v, %t, want %v", seed, got, ok, want)
				}
			}
		}
	}
}

func TestSumOfPricesNeedsNoBigFloat(t *testing.T) {
	var sum exactSum
	for cents := range 100_000 {
		sum.add(entity.Float(float64(cents) / 100))
	}
	if sum.large != nil {
		t.Error("the sum uses a big.Float")
	}
}
