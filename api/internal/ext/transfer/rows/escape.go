package rows

import (
	"fmt"
	"strings"
)

// A spreadsheet that splits a CSV file at another separator ignores its quoting, so a formula can
// start after any separator or line break within a cell. A vertical bar is never a default.
const cellBoundaries = ",;\t\r\n"

// formulaSigns lists the characters that can start a formula.
const formulaSigns = "=+-@"

// eachFormula calls f with the position of each part of a cell that a spreadsheet could run as a
// formula if the part did not start with apostrophes. It takes linear time.
func eachFormula(text string, f func(start int)) {
	classes := classesOf(text)
	if classes&hasSign == 0 {
		return
	}
	for start := 0; start < len(text); {
		size := -1
		if classes&hasBoundary != 0 {
			size = strings.IndexAny(text[start:], cellBoundaries)
		}
		if size < 0 {
			size = len(text) - start
		}
		if isFormula(text[start:start+size], start == 0) {
			f(start)
		}
		start += size + 1
	}
}

// isFormula reports whether a part of a cell is a formula, ignoring apostrophes at its start.
func isFormula(part string, isFirst bool) bool {
	part = strings.TrimLeft(part, `'" `)
	if len(part) < 2 {
		return part == "="
	}
	operand := part[1:]
	switch part[0] {
	case '=':
		return true
	case '@':
		return isFirst || strings.Contains(operand, "(")
	case '+', '-':
		if parseNumber(strings.TrimRight(operand, `%]}"`), '.').json != "" {
			return false
		}
		// Within a cell, a sign before words is an item of a list, and could only cause an error.
		return isFirst || strings.ContainsAny(operand, "(|!+*/^&=") || strings.ContainsAny(operand[:1], digits+"-")
	}
	return false
}

// escape puts an apostrophe before each formula in a string. If always is true, it also puts one
// before text that a reader would take for another type.
func escape(text string, always bool) string {
	var escaped strings.Builder
	copied := 0
	insert := func(at int) {
		escaped.WriteString(text[copied:at])
		escaped.WriteByte('\'')
		copied = at
	}
	isMarked := (always || strings.HasPrefix(text, "'")) && looksTyped(text)
	if isMarked {
		insert(0)
	}
	eachFormula(text, func(start int) {
		if start > 0 || !isMarked {
			insert(start)
		}
	})
	if escaped.Len() == 0 {
		return text
	}
	return escaped.String() + text[copied:]
}

// unescape removes the apostrophes that escape adds, and reports whether the cell starts with one.
func unescape(cell string) (text string, escaped bool) {
	if strings.IndexByte(cell, '\'') < 0 {
		return cell, false
	}
	var unescaped strings.Builder
	copied := 0
	remove := func(at int) {
		if at >= copied && cell[at] == '\'' {
			unescaped.WriteString(cell[copied:at])
			copied = at + 1
			escaped = escaped || at == 0
		}
	}
	if looksTyped(cell) {
		remove(0)
	}
	eachFormula(cell, remove)
	return unescaped.String() + cell[copied:], escaped
}

// escapeJSON hides the formulas in a JSON array or object without changing its value. A part that
// is a formula starts within a string, because a number is not one.
func escapeJSON(value string) string {
	var escaped strings.Builder
	copied := 0
	eachFormula(value, func(start int) {
		sign := start + strings.IndexAny(value[start:], formulaSigns)
		escaped.WriteString(value[copied:sign])
		fmt.Fprintf(&escaped, `\u%04x`, value[sign])
		copied = sign + 1
	})
	return escaped.String() + value[copied:]
}

// looksTyped reports whether text, without any apostrophes at its start, is or resembles a value of
// another type or a formula. An apostrophe before such text marks it as a string.
func looksTyped(text string) bool {
	text = strings.TrimLeft(text, "'")
	if text != "" && (text[0] == '\t' || text[0] == '\r') {
		return true
	}
	text = strings.TrimSpace(text)
	if text == "" {
		return false
	}
	return strings.IndexByte(formulaSigns, text[0]) >= 0 || looksNumeric(text) || isStructured(text) ||
		(len(text) <= maxBoolean && parseBoolean(strings.ToUpper(text)) != "")
}

// looksNumeric reports whether text consists of digits and the punctuation of numbers, amounts,
// dates and times.
func looksNumeric(text string) bool {
	const punctuation = ".,:/+-−%()$€£¥eE" + groupMarks
	isNumeric := strings.ContainsAny(text, digits) && strings.TrimLeft(text, digits+punctuation) == ""
	return isNumeric && text[0] != 'e' && text[0] != 'E'
}

// escapeName protects the name in a header, which must have a type suffix.
func escapeName(name string) string { return "'" + escape("x"+name, false)[1:] }

// unescapeName is the inverse of escapeName.
func unescapeName(cell string) string {
	name, _ := unescape("x" + cell[1:])
	return name[1:]
}
