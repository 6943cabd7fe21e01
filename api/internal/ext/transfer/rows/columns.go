package rows

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// Column describes the property that a CSV column is imported as.
type Column struct {
	Name string
	Type Type
	// Stored holds the types that the property has in existing entities. If there is exactly one, it
	// replaces the type that the cells suggest.
	Stored Type

	isUnused bool   // whether the column has neither a name nor any value
	decimal  string // decimal mark, or "" if only numbers that do not depend on it are accepted
}

// Warnings for assumptions that the user should verify. Each is followed by a list of columns.
const (
	warnUnnamed   = "columns without a name were named after their position"
	warnDuplicate = "columns with a duplicate name were renamed"
	warnNoHeader  = "the first line was used as the header, but contains numbers"
	warnDecimal   = `columns were imported as strings because their decimal mark is ambiguous (specify "decimal")`
	warnPoint     = `columns were read with a decimal point, so 1,234 is 1234 (otherwise specify "decimal")`
	warnComma     = `columns were read with a decimal comma, so 1.234 is 1234 (otherwise specify "decimal")`
	warnRounded   = "columns contain numbers such as 1.23457E+12, which a spreadsheet may have rounded"
	warnStrings   = "columns were read as strings because the stored entities have strings (otherwise declare a type, as in price:number)"
	warnEncoding  = `the file is not UTF-8 and was read as Windows-1252; if accented letters are wrong, specify "encoding"`
)

// maxWarned is the maximum number of columns that a warning names.
const maxWarned = 3

func (r *Reader) warn(warning, column string) {
	r.warnings[warning] = append(r.warnings[warning], column)
}

// Warnings returns the assumptions that the reader makes about a CSV file and that the user should
// verify. Each warning is one short line.
func (r *Reader) Warnings() (list []string) {
	for warning, columns := range r.warnings {
		for i, name := range columns[:min(len(columns), maxWarned)] {
			warning += [...]string{": ", ", "}[min(i, 1)] + fault.Ellipsize(strconv.Quote(name), 36)
		}
		if len(columns) > maxWarned {
			warning += fmt.Sprintf(" and %d more", len(columns)-maxWarned)
		}
		list = append(list, warning)
	}
	slices.Sort(list)
	return list
}

// nameColumns derives the columns from the header, which r has just read. A column's type is the
// type that the header declares, or zero.
func (r *Reader) nameColumns(seen []evidence) error {
	r.columns = make([]Column, len(r.cells))
	taken := map[string]bool{}
	var unnamed, duplicates []int
	for i, raw := range r.cells {
		cell, err := r.decode(raw)
		if err != nil {
			return fault.New(fault.IllegalArgument, "header: %s", err.Message)
		}
		c := &r.columns[i]
		c.Name, c.Type = cutType(strings.TrimSpace(cell))
		// With a type suffix, an apostrophe protects any name, including its white space.
		verbatim := c.Type != 0 && strings.HasPrefix(c.Name, "'")
		if verbatim {
			c.Name = c.Name[1:]
		} else {
			if observe(cell, "")&sawNumber != 0 {
				r.warn(warnNoHeader, cell)
			}
			c.Name, _ = unescape(strings.TrimSpace(c.Name))
		}
		switch folded := casefold.String(c.Name); {
		case c.Name == "" && !verbatim:
			unnamed = append(unnamed, i)
		case taken[folded]:
			duplicates = append(duplicates, i)
		default:
			taken[folded] = true
		}
	}
	// rename appends the first free suffix, starting at n. It continues after the previous suffix
	// for the same prefix, because repeating the search would take quadratic time.
	next := map[string]int{}
	rename := func(i int, prefix string, n int, warning string) {
		folded := casefold.String(prefix)
		for n = max(n, next[folded]); taken[folded+strconv.Itoa(n)]; n++ {
		}
		r.columns[i].Name, next[folded] = prefix+strconv.Itoa(n), n+1
		taken[folded+strconv.Itoa(n)] = true
		if seen[i] != 0 {
			r.warn(warning, r.columns[i].Name)
		}
	}
	for _, i := range unnamed {
		rename(i, "column_", i+1, warnUnnamed)
		r.columns[i].isUnused = seen[i] == 0
	}
	for _, i := range duplicates {
		rename(i, r.columns[i].Name+"_", 2, warnDuplicate)
	}
	return nil
}

// typeColumns chooses the type of each column. The collection's declaration takes precedence over
// the header, the header over the stored type, and that over the evidence.
func (r *Reader) typeColumns(cfg *Config) error {
	declared := make([]Column, len(r.columns))
	for i := range declared {
		declared[i] = Column{Name: r.columns[i].Name, Type: Mixed}
	}
	if cfg.Declare != nil {
		if err := cfg.Declare(declared); err != nil {
			return err
		}
	}
	for i, e := range cfg.Survey.Columns {
		c := &r.columns[i]
		stored := declared[i].Stored
		isOneType := stored != 0 && stored&(stored-1) == 0
		if c.Type != 0 || !cfg.Typed || !isOneType || stored&declared[i].Type == 0 {
			continue
		}
		c.Type = stored
		if declared[i].Type != stored {
			c.Stored = stored
		}
		if stored == String && declared[i].Type != String && e != 0 && e&sawString == 0 {
			r.warn(warnStrings, c.Name)
		}
	}
	var file evidence
	for i, e := range cfg.Survey.Columns {
		if e.isNumeric() && r.columns[i].Type != String && declared[i].Type&Number != 0 {
			file |= e
		}
	}
	for i, e := range cfg.Survey.Columns {
		c := &r.columns[i]
		allowed := declared[i].Type
		mark, unambiguous := decimalMark(e, file, r.separator)
		c.Name, c.decimal = declared[i].Name, cmp.Or(r.dialect.Decimal, mark)
		switch {
		case c.Type != 0:
		case !cfg.Typed:
			c.Type = String
		case e.isNumeric() && unambiguous:
			c.Type = Number
		case e&sawValue == sawBoolean:
			c.Type = Boolean
		case e&sawValue == sawStructured:
			c.Type = Structured
		default:
			c.Type = String
			if e.isNumeric() && allowed&(String|Number) == String|Number {
				r.warn(warnDecimal, c.Name)
			}
		}
		c.Type = cmp.Or(c.Type&allowed, allowed)
		if c.Type&Number != 0 && r.dialect.Decimal == "" && isGuess(mark, e, r.separator) {
			r.warn(map[string]string{".": warnPoint, ",": warnComma}[mark], c.Name)
		}
		if e&sawRounded != 0 && !slices.Contains(systemColumns[:], c.Name) {
			r.warn(warnRounded, c.Name)
		}
	}
	return nil
}

// Doubt describes a cell of an update that may be an unedited copy of the stored value.
type Doubt struct {
	Column string
	Value  []byte // JSON value that an export writes as this cell
	Error  string // reason why the cell cannot replace another value, or "" if it can
}

// updateValue returns the JSON value of a nonblank cell of an update, and a doubt or nil. A stored
// type is only a sample, so it is not as lenient as a declared one, and yields to an apostrophe.
func (c *Column) updateValue(cell string) ([]byte, *Doubt, *fault.Error) {
	seen := observe(cell, c.decimal)
	own := *c // reads the cell without regard to the stored type
	switch {
	case c.Stored == 0, c.Stored == Number && isInteger(cell):
	case seen&sawString != 0:
		own.Type = String
	default:
		own.Type = Mixed
	}
	ownValue, invalid := own.appendValue(nil, cell)
	value := ownValue
	if c.Stored == String && own.Type != String {
		isAmbiguous := invalid != nil
		value, invalid = c.appendValue(nil, cell)
		if isAmbiguous {
			ownValue = value
		}
	}
	if invalid != nil {
		return nil, nil, invalid
	}
	_, escaped := unescape(cell)
	doubt := &Doubt{Column: c.Name, Value: ownValue}
	switch {
	case seen&sawRounded != 0 && !slices.Contains(systemColumns[:], casefold.String(c.Name)):
		doubt.Error = fmt.Sprintf("column %.100q: a spreadsheet may have rounded %.40q; write all of its digits, or omit the column", c.Name, cell)
	case c.Stored == 0, escaped, TypeOf(ownValue) == c.Stored:
		doubt = nil
	case c.Stored != String:
		doubt.Error = fmt.Sprintf("column %.100q: %.40q is not a plain %s value like the stored ones; correct it, or declare a type in the header, as in zip:string or price:number", c.Name, cell, typeNames[c.Stored])
	}
	return value, doubt, nil
}

// isInteger reports whether a cell is an integer without leading zeros, of any length.
func isInteger(cell string) bool {
	cell = strings.TrimPrefix(strings.TrimSpace(cell), "-")
	return cell != "" && cell[0] != '0' && isDigits(cell)
}

// appendValue appends the JSON value of a nonblank cell to dst.
func (c *Column) appendValue(dst []byte, cell string) ([]byte, *fault.Error) {
	text, escaped := unescape(cell)
	if c.Type == String || (escaped && c.Type&String != 0) {
		return appendText(dst, text)
	}
	trimmed := strings.TrimSpace(text)
	var value string
	switch {
	case c.Type&Structured != 0 && isStructured(trimmed):
		value = trimmed
	case c.Type&(Boolean|Number|String) == Boolean:
		value = parseFlag(trimmed)
	case c.Type&Boolean != 0:
		value = parseBoolean(trimmed)
	}
	if value == "" && c.Type&Number != 0 {
		point, comma := readings(trimmed, c.decimal)
		value = cmp.Or(point.json, comma.json)
		if comma.json != "" && comma.json != value {
			return nil, fault.New(fault.PropertyTypeConversion, `column %.100q: %.40q could be %.40s or %.40s; specify "decimal"`, c.Name, trimmed, point.json, comma.json)
		}
	}
	switch {
	case value != "":
		return append(dst, value...), nil
	case c.Type&String != 0:
		return appendText(dst, text)
	}
	var names []string
	for _, t := range []Type{Number, Boolean, Structured} {
		if c.Type&t != 0 {
			names = append(names, typeNames[t])
		}
	}
	return nil, fault.New(fault.PropertyTypeConversion, "column %.100q: %.40q is not a valid %s value", c.Name, trimmed, strings.Join(names, " or "))
}

// appendText appends a JSON string to a row, unless escaping would make the row exceed maxRow.
func appendText(row []byte, text string) ([]byte, *fault.Error) {
	size := len(row) + len(text)
	for _, c := range []byte(text) {
		hasShortEscape := c == '\n' || c == '\r' || c == '\t'
		if c == '<' || (c < ' ' && !hasShortEscape) {
			size += len(`\u0000`) - 1
		}
	}
	if size > maxRow {
		return nil, errRowTooLarge()
	}
	return jsontext.AppendString(row, text), nil
}
