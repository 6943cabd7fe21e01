package rows

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// Type is a set of the JSON types that the cells of a column can have.
type Type uint8

// Column types.
const (
	String Type = 1 << iota
	Number
	Boolean
	Structured // an array or an object

	Mixed = String | Number | Boolean | Structured
)

// typeNames lists the suffixes by which a header cell, such as "zip:string", declares a type.
var typeNames = map[Type]string{String: "string", Number: "number", Boolean: "boolean", Structured: "json", Mixed: "mixed"}

// cutType splits a header cell into the name and the declared type, which is zero if there is none.
func cutType(cell string) (string, Type) {
	for t, suffix := range typeNames {
		if name, ok := strings.CutSuffix(cell, ":"+suffix); ok {
			return name, t
		}
	}
	return cell, 0
}

// The spellings of true and false that spreadsheets write in various languages.
var (
	localTrue  = strings.Fields("WAHR VRAI VERDADERO VERDADEIRO VERO WAAR PRAWDA PRAVDA ИСТИНА SANT SAND SANN TOSI IGAZ DOĞRU")
	localFalse = strings.Fields("FALSCH FAUX FALSO ONWAAR FAŁSZ NEPRAVDA ЛОЖЬ FALSKT FALSK USANN EPÄTOSI HAMIS YANLIŞ")
)

// maxBoolean is an upper bound on the length of a boolean's spelling, in bytes.
const maxBoolean = 16

// parseBoolean returns the JSON for a boolean cell, or "" if the cell is not a boolean. Only the
// English spellings are case-insensitive, because words such as "Sand" occur in ordinary text.
func parseBoolean(cell string) string {
	switch {
	case strings.EqualFold(cell, "true"), slices.Contains(localTrue, cell):
		return "true"
	case strings.EqualFold(cell, "false"), slices.Contains(localFalse, cell):
		return "false"
	}
	return ""
}

// parseFlag is like parseBoolean for a column that is declared to be boolean.
func parseFlag(cell string) string {
	switch cell = strings.ToUpper(cell); cell {
	case "1", "YES":
		return "true"
	case "0", "NO":
		return "false"
	}
	return parseBoolean(cell)
}

func isStructured(cell string) bool {
	return cell != "" && (cell[0] == '[' || cell[0] == '{') && wire.CheckJSON([]byte(cell)) == nil
}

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
}

// parseNumber interprets a cell as a number with the given decimal mark, '.' or ','.
func parseNumber(cell string, mark byte) (n number) {
	if cell == "" || len(cell) > maxNumber {
		return number{}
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

// escape prefixes a string with an apostrophe if necessary; see needsEscape.
func escape(text string) string {
	if needsEscape(text) {
		return "'" + text
	}
	return text
}

// unescape removes the apostrophe that escape adds, and reports whether the cell had one.
func unescape(cell string) (text string, escaped bool) {
	if strings.HasPrefix(cell, "'") && needsEscape(cell) {
		return cell[1:], true
	}
	return cell, false
}

// needsEscape reports whether a string must be prefixed with an apostrophe in a CSV file. That is
// the case if a spreadsheet would evaluate it as a formula or rewrite it as a number, date or
// boolean, or if a [Reader] would mistake it for another type or for an escaped string.
func needsEscape(text string) bool {
	text = strings.TrimLeft(text, "'")
	if text != "" && (text[0] == '\t' || text[0] == '\r') {
		return true
	}
	text = strings.TrimSpace(text)
	if text == "" {
		return false
	}
	return strings.IndexByte("=+-@", text[0]) >= 0 || looksNumeric(text) || isStructured(text) ||
		(len(text) <= maxBoolean && parseBoolean(strings.ToUpper(text)) != "")
}

// looksNumeric reports whether text consists of digits and the punctuation of numbers, amounts,
// dates and times.
func looksNumeric(text string) bool {
	const punctuation = ".,:/+-−%()$€£¥eE" + groupMarks
	return text[0] != 'e' && text[0] != 'E' && strings.TrimLeft(text, digits+punctuation) == "" && strings.ContainsAny(text, digits)
}
