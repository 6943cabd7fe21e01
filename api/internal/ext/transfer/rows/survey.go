package rows

import (
	"errors"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/fault"
)

// evidence is a set of observations about the cells of a column. It is stored in tasks, so the
// values must not change.
type evidence uint16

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

	sawValue = sawString | sawBoolean | sawStructured | sawNumber
)

// observe returns the evidence that a cell provides. The decimal mark is "" if it is unknown.
func observe(cell, decimal string) evidence {
	if _, escaped := unescape(cell); escaped {
		return sawString
	}
	switch cell = strings.TrimSpace(cell); {
	case cell == "":
		return 0
	case isStructured(cell):
		return sawStructured
	case parseBoolean(cell) != "":
		return sawBoolean
	}
	point, comma := readings(cell, decimal)
	n, e := point, sawNumber
	switch {
	case point.json == "" && comma.json == "":
		return sawString
	case point.json == comma.json:
	case comma.json == "":
		e |= sawPoint
	case point.json == "":
		n, e = comma, e|sawComma
	case strings.Contains(cell, "."):
		e |= sawAmbiguousPoint
	default:
		e |= sawAmbiguousComma
	}
	if n.isCode {
		return sawString
	}
	if n.isSpaced {
		e |= sawSpaced
	}
	if strings.Contains(n.json, ".") {
		e |= sawFraction
	}
	if _, exponent, _ := strings.Cut(n.json, "E+"); len(exponent) == 2 && exponent >= "11" {
		e |= sawRounded
	}
	return e
}

// readings interprets a cell as a number with a decimal point and with a decimal comma. If the
// decimal mark is known, both results use that mark.
func readings(cell, decimal string) (point, comma number) {
	if decimal == "" && strings.ContainsAny(cell, ".,") {
		return parseNumber(cell, '.'), parseNumber(cell, ',')
	}
	n := parseNumber(cell, (decimal + ".")[0])
	return n, n
}

// isNumeric reports whether all cells are numbers.
func (e evidence) isNumeric() bool {
	return e&sawValue == sawNumber && e&(sawSpaced|sawFraction) != sawSpaced
}

// Survey holds the results of a first pass over a CSV file, which determine its encoding and the
// types of its columns. Its size is proportional to the number of columns. It is stored in tasks,
// so its JSON field names must not change.
type Survey struct {
	At      Position   `json:"At"`
	Done    bool       `json:"Done"`
	Columns []evidence `json:"Columns"`
	UTF8    uint64     `json:"UTF8"`    // number of cells that are valid UTF-8 but not ASCII
	Legacy  uint64     `json:"Legacy"`  // number of cells that are not valid UTF-8
	Foreign bool       `json:"Foreign"` // whether a cell is neither UTF-8 nor plausible as Windows-1252
}

// Advance examines about the next maxBytes bytes of a CSV file, and sets s.Done at the end of the
// file. It returns an IllegalArgument error if the header is invalid.
func (s *Survey) Advance(file io.ReaderAt, d Dialect, maxBytes int64) error {
	r, err := open(file, CSV, &Config{Dialect: d})
	if err != nil {
		return err
	}
	if s.At == (Position{}) {
		s.Columns = make([]evidence, len(r.cells))
		s.add(r, false)
	}
	r.resume(s.At)
	for start := r.offset; !s.Done && r.offset-start < maxBytes; s.At = r.Position() {
		r.rowStart = r.offset
		_, err := r.split()
		switch {
		// The second pass reports a malformed row after it has imported the rows before it.
		case errors.Is(err, io.EOF), fault.Is(err, fault.IllegalArgument):
			s.Done = true
		case err != nil:
			return err
		default:
			s.add(r, !r.misquoted && len(r.cells) <= len(s.Columns))
		}
	}
	return nil
}

// add records the encoding of the cells that r has just read and, if isData is true, their types.
func (s *Survey) add(r *Reader, isData bool) {
	for i, cell := range r.cells {
		if r.detectsEncoding && !isASCII(cell) {
			if utf8.ValidString(cell) {
				s.UTF8++
			} else {
				s.Legacy, s.Foreign = s.Legacy+1, s.Foreign || !looksWestern(cell)
				cell, _ = windows1252.NewDecoder().String(cell) // Every byte sequence can be decoded.
			}
		} else if decoded, err := r.decode(cell); err == nil {
			cell = decoded
		}
		if isData {
			s.Columns[i] |= observe(cell, r.dialect.Decimal)
		}
	}
}

// isLegacy reports whether the file is not UTF-8, as opposed to UTF-8 with some corrupt cells.
func (s *Survey) isLegacy() bool { return s.Legacy > s.UTF8 }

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
