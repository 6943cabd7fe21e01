package rows

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// Type is a set of the JSON types that the cells of a column can have, or one of the two kinds of
// times, which are strings in JSON. It is stored in tasks, so the values must not change.
type Type uint8

// Column types.
const (
	String Type = 1 << iota
	Number
	Boolean
	Structured // an array or an object
	codeLike   // in a [Layout], marks a number that a [Reader] would take for a string
	Date       // a date in ISO 8601, with a time if the cell has one
	Instant    // a date and a time with an offset, as in RFC 3339

	Mixed = String | Number | Boolean | Structured
)

// typeNames lists the suffixes by which a header cell, such as "zip:string", declares a type.
var typeNames = map[Type]string{
	String: "string", Number: "number", Boolean: "boolean", Structured: "json", Mixed: "mixed", Date: "date", Instant: "date-time",
}

// String returns the name of a type, as in the suffix of a header.
func (t Type) String() string {
	if name, ok := typeNames[t]; ok {
		return name
	}
	return typeNames[Mixed]
}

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
	case len(cell) > maxBoolean:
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

// missingMarks lists, in uppercase, how databases and statistics programs write a missing value.
var missingMarks = strings.Fields(`N/A N.A. NA <NA> NAN NAT NULL (NULL) <NULL> [NULL] \N NIL NONE UNDEFINED MISSING K.A. N.V. - -- – — ? .`)

// isMissing reports whether a trimmed cell marks a missing value or an error. Such a cell counts as
// empty in any column that cannot contain strings.
func isMissing(cell string) bool {
	const maxMark = 16
	if len(cell) > maxMark || cell == "" || isDigits(cell[:1]) {
		return false
	}
	return slices.ContainsFunc(missingMarks, func(mark string) bool { return len(mark) == len(cell) && strings.EqualFold(mark, cell) }) || isError(cell)
}

// isError reports whether a trimmed cell is the result of a formula that has failed, such as
// #DIV/0!, #WERT! or Err:502.
func isError(cell string) bool {
	if code, ok := strings.CutPrefix(cell, "Err:"); ok {
		return len(code) == 3 && isDigits(code)
	}
	name, ok := strings.CutPrefix(cell, "#")
	if !ok || name != strings.ToUpper(name) {
		return false
	}
	return strings.HasSuffix(name, "!") || strings.HasSuffix(name, "?") || slices.Contains([]string{"N/A", "NV", "N/D", "N/B"}, name)
}
