package rows

import "strings"

// evidence is a set of observations about the cells of a column. It is stored in tasks, so the
// values must not change.
type evidence uint32

const (
	sawString evidence = 1 << iota
	sawBoolean
	sawStructured
	sawNumber
	sawPoint          // a number that is valid only with a decimal point, such as 1.5
	sawComma          // a number that is valid only with a decimal comma, such as 1,5
	sawAmbiguousPoint // a number such as 1.234
	sawAmbiguousComma // a number such as 1,234
	sawFraction
	sawSpaced  // see number.isSpaced
	sawRounded // a large integer in the notation to which spreadsheets round, such as 4.00638E+12
	sawCode    // a string that is also a number; see number.isCode
	sawMissing // a mark for a missing value, such as n/a
	sawPercent
	sawCurrency

	sawDate
	sawRewritten // a date that is not written as in ISO 8601
	sawShortYear
	sawLocalDate // a date without a time
	sawLocalTime // a time without an offset
	sawNotDMY    // a date that is invalid in the order day, month, year; see notOrder
	sawNotMDY
	sawNotYMD
	sawUnordered // a date whose value depends on that order

	sawValue     = sawString | sawBoolean | sawStructured | sawNumber | sawDate
	sawAnyOrder  = sawNotDMY | sawNotMDY | sawNotYMD
	sawAboutDate = sawAnyOrder | sawUnordered | sawShortYear | sawLocalDate | sawLocalTime
)

// observe returns the evidence that a cell of the reader's file provides.
func (r *Reader) observe(cell string) evidence {
	return observeCell(cell, r.cfg.Format, r.cfg.Dialect.Decimal)
}

func observeCell(cell string, format Format, decimal string) evidence {
	text, isString := contentOf(cell, format)
	trimmed := strings.TrimSpace(text)
	switch {
	case trimmed == "":
		return 0
	case format == XLSX:
		return observeSheetCell(trimmed, isString)
	case isString:
		return sawString
	}
	e := observe(trimmed, decimal)
	if e&sawDate != 0 && trimmed != text {
		e |= sawRewritten
	}
	return e
}

// observeSheetCell returns the evidence of a cell of a workbook, whose type is certain.
func observeSheetCell(text string, isString bool) evidence {
	e := observe(text, ".")
	switch {
	case isString && e != sawMissing:
		return sawString | e&(sawCode|sawAboutDate) // The column may be declared as a date.
	case e&sawCode != 0:
		return sawNumber
	}
	return e
}

// observe returns the evidence that unescaped text provides. The decimal mark is "" if it is
// unknown.
func observe(text, decimal string) evidence {
	switch text = strings.TrimSpace(text); {
	case text == "":
		return 0
	case isStructured(text):
		return sawStructured
	case isMissing(text):
		return sawMissing
	case parseBoolean(text) != "":
		return sawBoolean
	case len(text) > maxDate && hasWord(text), len(text) > maxNumber, classesOf(text)&hasDigit == 0:
		return sawString
	}
	if e := observeNumber(text, decimal); e != 0 {
		return e
	}
	if d, ok := parseDate(text); ok {
		return d.evidence()
	}
	return sawString
}

// observeNumber returns 0 if the text is not a number.
func observeNumber(text, decimal string) evidence {
	if hasWord(text) { // This saves time.
		return 0
	}
	point, comma := readings(text, decimal)
	n, e := point, sawNumber
	switch {
	case point.json == "" && comma.json == "":
		return 0
	case point.json == comma.json:
	case comma.json == "":
		e |= sawPoint
	case point.json == "":
		n, e = comma, e|sawComma
	case strings.Contains(text, "."):
		e |= sawAmbiguousPoint
	default:
		e |= sawAmbiguousComma
	}
	if n.isCode {
		return sawString | sawCode
	}
	if n.isSpaced && n.unit == 0 {
		e |= sawSpaced
	}
	if strings.Contains(n.json, ".") {
		e |= sawFraction
	}
	if _, exponent, _ := strings.Cut(n.json, "E+"); len(exponent) == 2 && exponent >= "11" {
		e |= sawRounded
	}
	switch n.unit {
	case 0:
	case percent:
		e |= sawPercent
	default:
		e |= sawCurrency
		if e&sawAmbiguousComma != 0 && isDigits(text[:1]) { // Most who write the currency last use a comma.
			e |= sawAmbiguousPoint
		}
	}
	return e | evidence(n.unit)<<unitShift
}

// unitShift is the position of [number.unit] in the evidence of one cell.
const unitShift = 24

// unit returns the unit in the evidence of one cell.
func (e evidence) unit() evidence { return e >> unitShift << unitShift }

// kind returns the part of a cell's evidence by which a [tally] counts it.
func (e evidence) kind() evidence { return e&(sawValue|sawCode) | e.unit() }

// readings interprets a cell as a number with a decimal point and with a decimal comma. If the
// decimal mark is known, both results use that mark.
func readings(cell, decimal string) (point, comma number) {
	if decimal == "" && strings.ContainsAny(cell, ".,") {
		return parseAmount(cell, '.'), parseAmount(cell, ',')
	}
	n := parseAmount(cell, (decimal + ".")[0])
	return n, n
}

// decimalMark returns the decimal mark of a column with the given evidence. It returns false if
// the column's numbers contradict each other or could be read in two ways. The file argument is the
// combined evidence of all numeric columns.
func decimalMark(column, file evidence, separator byte) (mark string, ok bool) {
	switch column & (sawPoint | sawComma) {
	case sawPoint | sawComma:
		return "", false
	case sawPoint:
		return ".", true
	case sawComma:
		// Among numbers with decimal points in a comma-separated file, "1,2" is probably a list.
		if separator == ',' && file&sawPoint != 0 {
			return "", false
		}
		return ",", true
	}
	ambiguous := column & (sawAmbiguousPoint | sawAmbiguousComma)
	if ambiguous == 0 {
		return "", true
	}
	// An amount of money rarely has three decimals.
	if column&sawCurrency != 0 && separator == ',' && ambiguous == sawAmbiguousComma {
		return ".", true
	}
	// The other columns decide, unless they contradict the separator. Without them, only a mark
	// that is the usual decimal mark for the separator is unambiguous.
	switch others := file & (sawPoint | sawComma); {
	case others == sawPoint && separator != ';', others == 0 && separator == ',' && ambiguous == sawAmbiguousPoint:
		return ".", true
	case others == sawComma && separator != ',', others == 0 && separator == ';' && ambiguous == sawAmbiguousComma:
		return ",", true
	}
	return "", false
}

// isGuess reports whether the result of decimalMark deserves a warning, because it could misread
// numbers that are not in the usual format for the separator.
func isGuess(mark string, column evidence, separator byte) bool {
	switch {
	case mark == "":
		return false
	case separator == ',' && mark == ",":
		return true
	case column&(sawPoint|sawComma) != 0:
		return false
	case mark == ".":
		return column&sawAmbiguousComma != 0
	}
	return column&sawAmbiguousPoint != 0
}
