package command

import (
	"math/big"
	"strconv"
	"strings"
)

// Limits on the number of digits on each side of the decimal point, once a number is written
// without an exponent. They are part of the replication protocol.
const (
	// MaxAmountDigits limits [Addend.Amount]. It is far below the range of a float64, so a caller
	// that may not read a value cannot learn it by provoking an overflow.
	MaxAmountDigits = 100
	// MaxSumDigits limits the stored value to which an amount is added. It covers every float64.
	MaxSumDigits = 400
)

// Decimal is an exact decimal number. The zero value is 0.
type Decimal struct {
	digits string // significant digits with an optional minus sign, or "" for 0
	exp    int    // power of ten by which the digits are multiplied
}

// ParseDecimal parses a JSON number. It returns false if text is not a number, or if the number has
// more than maxDigits digits before or after the decimal point.
func ParseDecimal(text string, maxDigits int) (Decimal, bool) {
	mantissa, exponent := text, int64(0)
	if i := strings.IndexAny(text, "eE"); i >= 0 {
		var err error
		if exponent, err = strconv.ParseInt(text[i+1:], 10, 16); err != nil {
			return Decimal{}, false
		}
		mantissa = text[:i]
	}
	mantissa, negative := strings.CutPrefix(mantissa, "-")
	whole, fraction, _ := strings.Cut(mantissa, ".")
	if whole == "" || strings.Trim(whole+fraction, "0123456789") != "" {
		return Decimal{}, false
	}
	d := newDecimal(negative, whole+fraction, int(exponent)-len(fraction))
	return d, -d.exp <= maxDigits && len(strings.TrimPrefix(d.digits, "-"))+d.exp <= maxDigits
}

func newDecimal(negative bool, digits string, exp int) Decimal {
	digits = strings.TrimLeft(digits, "0")
	d := Decimal{digits: strings.TrimRight(digits, "0")}
	if d.digits == "" {
		return Decimal{}
	}
	d.exp = exp + len(digits) - len(d.digits)
	if negative {
		d.digits = "-" + d.digits
	}
	return d
}

// Add returns the exact sum of d and o.
func (d Decimal) Add(o Decimal) Decimal {
	exp := min(d.exp, o.exp)
	sum := d.scaled(exp)
	digits, negative := strings.CutPrefix(sum.Add(sum, o.scaled(exp)).String(), "-")
	return newDecimal(negative, digits, exp)
}

// scaled returns d as a multiple of 10^exp, where exp is at most d.exp.
func (d Decimal) scaled(exp int) *big.Int {
	n := new(big.Int)
	if d.digits != "" {
		n.SetString(d.digits+strings.Repeat("0", d.exp-exp), 10)
	}
	return n
}

// String returns d as a JSON number without an exponent or trailing zeros in the fraction.
func (d Decimal) String() string {
	if d.digits == "" {
		return "0"
	}
	if d.exp >= 0 {
		return d.digits + strings.Repeat("0", d.exp)
	}
	digits := strings.TrimPrefix(d.digits, "-")
	sign := d.digits[:len(d.digits)-len(digits)]
	digits = strings.Repeat("0", max(0, 1-d.exp-len(digits))) + digits
	point := len(digits) + d.exp
	return sign + digits[:point] + "." + digits[point:]
}
