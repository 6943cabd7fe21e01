package rows

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
)

const (
	digits = "0123456789"
	// maxNumber is the maximum length of a number in bytes, as in [wire.CheckJSON].
	maxNumber = 1024
	// exactDigits is the number of digits that spreadsheets and JavaScript preserve.
	exactDigits = 15
	// groupMarks lists the thousands separators other than the point and the comma.
	groupMarks = " '’\u00a0\u202f"
)

func isDigits(s string) bool {
	for i := range len(s) {
		if s[i] < '0' || s[i] > '9' {
			return false
		}
	}
	return true
}

// number is the interpretation of a cell as a number. The zero value means that it is not a number.
type number struct {
	json string
	// isCode is true if the cell is more likely an identifier than a quantity, such as 01067,
	// +4930123, 12E3, 10.100.200.150 or a card number.
	isCode bool
	// isSpaced is true for an integer with plain spaces between its groups, which may be a phone
	// number.
	isSpaced bool
	unit     uint8 // 0, percent, or a one-based index in currencies
}

// parseNumber interprets a cell as a number with the given decimal mark, '.' or ','.
func parseNumber(cell string, mark byte) (n number) {
	if cell == "" || len(cell) > maxNumber {
		return number{}
	}
	if len(cell) <= exactDigits && cell[0] != '0' && isDigits(cell) { // This saves time.
		return number{json: cell}
	}
	sign := ""
	if rest, ok := strings.CutPrefix(cell, "−"); ok {
		sign, cell = "-", rest
	} else if cell[0] == '-' {
		sign, cell = "-", cell[1:]
	} else if cell[0] == '+' {
		n.isCode, cell = true, cell[1:]
	}
	if cell == "" || (cell[0] != mark && !isDigits(cell[:1])) {
		return number{}
	}
	exponent := ""
	if i := strings.IndexAny(cell, "eE"); i >= 0 {
		cell, exponent = cell[:i], cell[i:]
	}
	grouped, fraction, hasFraction := strings.Cut(cell, string(mark))
	whole, ok := ungroup(grouped)
	validFraction := isDigits(fraction) && (!hasFraction || fraction != "")
	isGroupedWithExponent := exponent != "" && whole != grouped
	if !ok || !validFraction || isGroupedWithExponent {
		return number{}
	}
	if !hasFraction {
		n.isSpaced = strings.Contains(grouped, " ")
		n.isCode = n.isCode || len(whole) > exactDigits || isIPv4(grouped) || (exponent != "" && !strings.ContainsAny(exponent, "+-"))
	}
	n.isCode = n.isCode || (len(whole) > 1 && whole[0] == '0')
	whole = strings.TrimLeft(whole, "0")
	if whole == "" {
		whole = "0"
	}
	if hasFraction {
		whole += "." + fraction
	}
	n.json = sign + whole + exponent
	if exponent != "" || len(whole) > exactDigits {
		if _, err := strconv.ParseFloat(n.json, 64); err != nil || !json.Valid([]byte(n.json)) {
			return number{}
		}
	}
	return n
}

// maxGroupedBytes exceeds the length of the largest float64 with thousands separators.
const maxGroupedBytes = 1 << 10

// ungroup removes the thousands separators from an integer. It returns false if the integer is not
// grouped correctly, either in threes or in the Indian style, as in 12,34,567.
func ungroup(grouped string) (string, bool) {
	rest := strings.TrimLeft(grouped, digits)
	if rest == "" {
		return grouped, true
	}
	if len(grouped) > maxGroupedBytes {
		return "", false
	}
	mark := string([]rune(rest)[0])
	if !strings.ContainsAny(mark, ".,"+groupMarks) {
		return "", false
	}
	groups := strings.Split(grouped, mark)
	first, last := groups[0], len(groups)-1
	size := 3
	if mark == "," && last > 1 && len(groups[1]) == 2 {
		size = 2
	}
	ok := first != "" && first[0] != '0' && len(first) <= size && len(groups[last]) == 3 &&
		!slices.ContainsFunc(groups[1:last], func(g string) bool { return len(g) != size })
	whole := strings.Join(groups, "")
	return whole, ok && isDigits(whole)
}

// isIPv4 reports whether a correctly grouped integer could be an IPv4 address.
func isIPv4(grouped string) bool {
	return strings.Count(grouped, ".") == 3 &&
		!slices.ContainsFunc(strings.Split(grouped, "."), func(g string) bool { return len(g) == 3 && (g > "255" || g[0] == '0') })
}

// currencies lists the signs and codes that can accompany an amount. The yen sign has the code of a
// backslash in Shift JIS. Tasks store the indexes.
var currencies = strings.Fields(`US$ CA$ AU$ NZ$ HK$ MX$ R$ A$ C$ $ € £ ¥ ￥ \ 円 元 ₩ ₹ ₽ ₺ ₪ ₴ ฿ ₫ ₱ zł Kč Ft kr. kr
	USD EUR GBP JPY CHF CAD AUD NZD CNY INR BRL MXN SEK NOK DKK PLN CZK HUF`)

var currencyUnits = func() map[string]uint8 {
	units := map[string]uint8{}
	for i, currency := range currencies {
		units[currency] = uint8(i + 1) // #nosec G115 -- the list is short
	}
	return units
}()

const letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"

// percent is the unit of a percentage.
const percent = 255

// parseAmount is like parseNumber, but also accepts a currency, a percent sign, and the ways in
// which accountants write a negative number.
func parseAmount(cell string, mark byte) number {
	if hasWord(cell) { // This saves time.
		return number{}
	}
	if n := parseNumber(cell, mark); n.json != "" {
		return n
	}
	cell, isNegative := cutSign(cell)
	cell, unit := cutUnit(cell)
	if !isNegative {
		cell, isNegative = cutSign(cell)
	}
	n := parseNumber(cell, mark)
	if n.json == "" || (isNegative && n.json[0] == '-') {
		return number{}
	}
	n.unit = unit
	if unit != 0 && !strings.ContainsAny(cell, "eE") {
		n.isCode = false
	}
	isBare := unit == 0 && isDigits(cell) // "(1)" and "2-" are as likely to be a footnote or a grade.
	n.isCode = n.isCode || isBare
	if unit == percent {
		n.json = hundredth(n.json)
	}
	if isNegative && n.json != "" {
		n.json = "-" + n.json
	}
	return n
}

// hasWord reports whether a cell has more lowercase letters than any amount.
func hasWord(cell string) bool {
	const maxLetters = len("kr")
	count := 0
	for _, c := range []byte(cell) {
		if c >= 'a' && c <= 'z' {
			count++
		}
		if count > maxLetters {
			return true
		}
	}
	return false
}

// cutSign removes a minus sign at either end of an amount, or the parentheses around it.
func cutSign(cell string) (rest string, isNegative bool) {
	for _, sign := range [][2]string{{"(", ")"}, {"-", ""}, {"−", ""}, {"▲", ""}, {"△", ""}, {"", "-"}} {
		rest, hasPrefix := strings.CutPrefix(cell, sign[0])
		rest, hasSuffix := strings.CutSuffix(rest, sign[1])
		if hasPrefix && hasSuffix {
			return strings.TrimSpace(rest), true
		}
	}
	return cell, false
}

// cutUnit removes a currency at either end of an amount, or a percent sign at its end.
func cutUnit(cell string) (rest string, unit uint8) {
	if rest, ok := strings.CutSuffix(cell, "%"); ok {
		return strings.TrimSpace(rest), percent
	}
	// The unit must be all that precedes or follows the digits.
	first, last := strings.IndexAny(cell, digits+".,-("), strings.LastIndexAny(cell, digits+")")
	if first < 0 || last < 0 {
		return cell, 0
	}
	prefix := strings.TrimSpace(cell[:first])
	isIdentifier := len(prefix) == first && strings.Trim(prefix, letters) == "" // as in "EUR100"
	if unit := currencyUnits[prefix]; unit != 0 && !isIdentifier {
		return cell[first:], unit
	}
	if unit := currencyUnits[strings.TrimSpace(cell[last+1:])]; unit != 0 {
		return cell[:last+1], unit
	}
	return cell, 0
}

// hundredth divides a JSON number by 100 without rounding. It returns "" if there is an exponent.
func hundredth(n string) string {
	if strings.ContainsAny(n, "eE") {
		return ""
	}
	magnitude := strings.TrimPrefix(n, "-")
	whole, fraction, _ := strings.Cut(magnitude, ".")
	whole = strings.Repeat("0", max(0, 3-len(whole))) + whole
	point := len(whole) - 2
	shifted := strings.TrimRight(whole[:point]+"."+whole[point:]+fraction, "0")
	return n[:len(n)-len(magnitude)] + strings.TrimSuffix(shifted, ".")
}
