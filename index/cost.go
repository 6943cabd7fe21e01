package index

import (
	"bytes"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
)

// Prices, in work units, of traversing an entity and building its index entries. They determine
// whether a command exceeds its work budget, so they are part of the replication protocol and must
// be the same on all replicas.
const (
	priceByte      work.Units = 1    // price per byte of JSON, charged in every traversal
	priceToken     work.Units = 50   // price per JSON object key and per value
	priceFoldByte  work.Units = 4    // price of case-folding one byte
	priceEscapes   work.Units = 600  // base price of a string that contains escape sequences
	priceEscaped   work.Units = 14   // price per byte of a string that contains escape sequences
	priceUnicode   work.Units = 25   // price of case-folding one byte of a non-ASCII string
	priceFloat     work.Units = 100  // price of a number with a fraction or an exponent
	priceHardFloat work.Units = 3000 // base price of a float with a long mantissa or a large exponent
	priceDigit     work.Units = 40   // price per byte of a float with a long mantissa or a large exponent
	priceHugeDigit work.Units = 200  // price per byte of a number that is too long for entity.ParseFloat

	pricePath         work.Units = 100 // base price of looking up a path by its hash
	pricePathByte     work.Units = 4   // price per byte of a path that is looked up
	priceNewPath      work.Units = 100 // price of tracking each distinct property path in a large entity
	priceReservedPath work.Units = 30  // price of preallocating memory for one path
	priceField        work.Units = 10  // price of comparing a path with one field of an index plan
	priceWordByte     work.Units = 25  // price per byte of splitting ASCII text into words
	priceTextByte     work.Units = 120 // price per byte of splitting non-ASCII text into words
	pricePoint        work.Units = 500 // price of computing the S2 cell of a location
	priceEntry        work.Units = 450 // base price of building and sorting an index entry
	priceEntryByte    work.Units = 4   // price per byte of an index entry
)

// foldCost returns the cost of decoding a quoted string and folding its case.
func foldCost(quoted []byte) (cost work.Units) {
	cost = work.Of(len(quoted), priceFoldByte)
	if bytes.IndexByte(quoted, '\\') >= 0 {
		cost += priceEscapes + work.Of(len(quoted), priceEscaped)
	}
	if !isASCII(unsafeString(quoted)) {
		cost += work.Of(len(quoted), priceUnicode)
	}
	return cost
}

// literalCost returns the cost of parsing a number, in addition to priceToken.
func literalCost(b []byte) work.Units {
	if len(b) > 768 {
		return work.Of(len(b), priceHugeDigit)
	}
	var cost work.Units
	for i, c := range b {
		if c == '.' {
			cost = priceFloat
		} else if c|0x20 == 'e' && i > 0 && b[i-1] <= '9' {
			cost = priceFloat
			if len(bytes.TrimLeft(b[i+1:], "+-")) > 2 {
				return priceHardFloat + work.Of(len(b), priceDigit)
			}
		}
	}
	// Charge more for an unusually long number. An ordinary float64 needs at most 17 significant
	// digits.
	if (len(b) > 19 && len(bytes.TrimLeft(b, "-0.")) > 19) || len(b) > 32 {
		return priceHardFloat + work.Of(len(b), priceDigit)
	}
	return cost
}

// wordsCost returns the cost of splitting a folded string into words.
func wordsCost(folded string) work.Units {
	if isASCII(folded) {
		return work.Of(len(folded), priceWordByte)
	}
	return work.Of(len(folded), priceTextByte)
}

// coversCost returns the cost of checking whether an index plan includes a property path.
func coversCost(plan *entity.IndexPlan, path []byte) work.Units {
	if plan.All {
		return 0
	}
	return pathsCost(len(plan.Fields)+len(plan.Declared), path)
}

// pathsCost returns the cost of comparing a path with n others.
func pathsCost(n int, path []byte) work.Units { return work.Of(n, priceField+work.Units(len(path)/16)) }

// hashCost returns the cost of looking up a path by its hash.
func hashCost(path []byte) work.Units { return pricePath + work.Of(len(path), pricePathByte) }

func isASCII(s string) bool {
	for i := range len(s) {
		if s[i] >= utf8.RuneSelf {
			return false
		}
	}
	return true
}
