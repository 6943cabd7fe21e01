package entity

import (
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

// checkParseFloat verifies that ParseFloat matches strconv bit for bit, which matters because
// parsed numbers are stored in index keys.
func checkParseFloat(t *testing.T, s string) {
	t.Helper()
	want, err := strconv.ParseFloat(s, 64)
	got, ok := ParseFloat(s)
	if ok != (err == nil) || ok && math.Float64bits(got) != math.Float64bits(want) {
		t.Fatalf("ParseFloat(%q) = %v, %t; strconv returns %v, %v", s, got, ok, want, err)
	}
}

var hardFloats = []string{
	"1e-320", "-4.9e-324", "2.4703282292062327e-324", "2.4703282292062328e-324", "2e308", "-1e309", "1.e-320", "01E-0320",
	"1.7976931348623158e308", "1.7976931348623159e+308", "2.2250738585072011e-308", "0." + strings.Repeat("0", 319) + "1",
	"8.98846567431158053656668072130502949627627e307", "1.00000000000000011102230246251565404236316680908203125",
}

func TestHardFloatsAvoidStrconv(t *testing.T) {
	for _, s := range hardFloats {
		if _, ok := parseHardFloat(s); !ok {
			t.Errorf("parseHardFloat did not handle %.40s", s)
		}
	}
}

// TestParseFloatRoundsLikeStrconv tests values at and near the midpoints between adjacent floats.
func TestParseFloatRoundsLikeStrconv(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for range testscale.Pick(300, 3000) {
		bits := rng.Uint64() >> (1 + rng.IntN(2)*rng.IntN(64))
		low, high := math.Float64frombits(bits), math.Float64frombits(bits+1)
		if math.IsNaN(high) || math.IsInf(high, 0) {
			continue
		}
		middle := new(big.Float).SetPrec(64).Add(big.NewFloat(low), big.NewFloat(high))
		middle.SetMantExp(middle, -1)
		for _, digits := range []int{rng.IntN(40), rng.IntN(767), 767} {
			checkParseFloat(t, middle.Text('e', digits))
		}
		checkParseFloat(t, fmt.Sprintf("-%de%d", rng.Uint64()>>rng.IntN(64), rng.IntN(720)-360))
	}
}

func FuzzParseFloat(f *testing.F) {
	for _, s := range append([]string{"1.5", "e-320", "-e320", "1_0e-320", "0x1e-320", "1.2.3e-320", "+1e-320", "1e-3_20"}, hardFloats...) {
		f.Add(s)
	}
	f.Fuzz(checkParseFloat)
}
