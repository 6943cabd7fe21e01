package rows

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// record reads one row of a table and converts it to a JSON object. See [Config.Updates] for empty
// cells.
func (r *Reader) record() (Row, error) {
	err := r.split()
	last := r.cfg.Dialect.LastLine
	switch {
	case err != nil || len(r.cells) == 0:
		return Row{}, err
	case last != 0 && r.line > last:
		return Row{}, io.EOF
	case r.isDecoration():
		return Row{}, nil
	}
	r.doubts = nil
	invalid := r.checkCells()
	if invalid == nil {
		r.text = append(r.text[:0], '{')
		invalid = r.appendMembers(r.nesting)
	}
	if invalid != nil && r.lastLine > r.line {
		invalid = fault.New(invalid.Code, "%s: %s", r.lineRange(), invalid.Message)
	}
	if invalid != nil {
		return Row{Line: r.line, Fault: invalid}, nil
	}
	r.text = append(r.text, '}')
	return Row{Line: r.line, JSON: r.text, Doubts: r.doubts}, nil
}

func (r *Reader) checkCells() *fault.Error {
	switch {
	case r.misquoted:
		return r.errMisquoted()
	case len(r.cells) > len(r.columns):
		return fault.New(fault.IllegalArgument, "row has more cells than the header (%d columns)", len(r.columns))
	case !r.cfg.Updates || r.cfg.Format == XLSX || r.width >= len(r.columns):
	case slices.ContainsFunc(r.columns[r.width:], func(c Column) bool { return !c.IsSkipped }):
		// A truncated line must not remove properties.
		return fault.New(fault.IllegalArgument, "row has fewer cells than the header (%d columns); add separators for its empty cells", len(r.columns))
	}
	return nil
}

func (r *Reader) errMisquoted() *fault.Error {
	return fault.New(fault.IllegalArgument, "a quotation mark is not closed, or text follows the closing one; "+
		"quotation marks within a quoted cell must be doubled")
}

// appendMembers appends the members of an object to r.text, and omits those that have no value.
func (r *Reader) appendMembers(object *nesting) *fault.Error {
	first := len(r.text)
	for _, member := range object.members {
		start := len(r.text)
		if start > first {
			r.text = append(r.text, ',')
		}
		r.text = append(r.text, member.key...)
		valueStart := len(r.text)
		if invalid := r.appendMember(member); invalid != nil {
			return invalid
		}
		if len(r.text) == valueStart {
			r.text = r.text[:start]
		}
	}
	return nil
}

// appendMember appends the value of a member to r.text, or nothing if it has none.
func (r *Reader) appendMember(member *nesting) *fault.Error {
	switch {
	case member.constant != nil:
		r.text = append(r.text, member.constant...)
	case member.members != nil:
		start := len(r.text)
		r.text = append(r.text, '{')
		if invalid := r.appendMembers(member); invalid != nil {
			return invalid
		}
		r.text = append(r.text, '}')
		if len(r.text) == start+len("{}") {
			r.text = r.text[:start]
		}
	case member.column < len(r.cells):
		return r.appendCell(&r.columns[member.column], r.cells[member.column])
	case r.cfg.Updates:
		r.text = append(r.text, "null"...)
	}
	return nil
}

// appendCell appends the JSON value of a cell to r.text.
func (r *Reader) appendCell(c *Column, cell string) (invalid *fault.Error) {
	text, isString := r.content(cell)
	isEmpty := text == ""
	if c.Type&String == 0 {
		trimmed := strings.TrimSpace(text)
		isEmpty = trimmed == "" || (isMissing(trimmed) && !c.rejectsMarks)
	}
	switch {
	case isEmpty && r.cfg.Updates:
		r.text = append(r.text, "null"...)
		return nil
	case isEmpty:
		return nil
	case !r.cfg.Updates:
		r.text, invalid = c.appendValue(r.text, text, isString)
		return invalid
	}
	value, doubt, invalid := c.updateValue(text, isString)
	if len(r.text)+len(value) > maxRow {
		return errRowTooLarge()
	}
	r.text = append(r.text, value...)
	if doubt != nil {
		r.doubts = append(r.doubts, *doubt)
	}
	return invalid
}

// Doubt describes a cell of an update that may be an unedited copy of the stored value.
type Doubt struct {
	Column string
	Value  []byte // JSON value that an export writes as this cell
	Error  string // reason why the cell cannot replace another value, or "" if it can
}

// updateValue returns the JSON value of a nonblank cell of an update, and a doubt or nil. A stored
// type is only a sample, so it is not as lenient as a declared one, and yields to an apostrophe.
func (c *Column) updateValue(cell string, escaped bool) ([]byte, *Doubt, *fault.Error) {
	seen := sawString
	switch {
	case c.isSheet:
		seen = observeSheetCell(strings.TrimSpace(cell), escaped)
	case !escaped:
		seen = observe(cell, c.decimal)
	}
	own := *c // reads the cell without regard to the stored type
	switch {
	case c.Stored == 0, c.Stored == Number && isInteger(cell):
	case c.Stored == Number && seen&sawNumber != 0:
	case seen&(sawString|sawDate) != 0:
		own.Type = String
	default:
		own.Type = Mixed
	}
	ownValue, invalid := own.appendValue(nil, cell, escaped)
	value := ownValue
	if c.Stored == String && own.Type != String {
		isAmbiguous := invalid != nil
		value, invalid = c.appendValue(nil, cell, escaped)
		if isAmbiguous {
			ownValue = value
		}
	}
	if invalid != nil {
		return nil, nil, invalid
	}
	doubt := &Doubt{Column: c.Name, Value: ownValue}
	switch {
	case seen&sawRounded != 0 && !slices.Contains(systemColumns[:], casefold.String(c.Name)):
		doubt.Error = fmt.Sprintf("column %.100q: a spreadsheet may have rounded %.40q; write all of its digits, or omit the column", c.Name, cell)
	case c.Stored == 0, escaped && !c.isSheet, TypeOf(ownValue) == c.Stored:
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

// appendValue appends the JSON value of a nonblank cell to dst. isString is true if the file marks
// the cell as a string.
func (c *Column) appendValue(dst []byte, text string, isString bool) ([]byte, *fault.Error) {
	if c.Type == String || (isString && c.Type&String != 0) {
		return appendText(dst, text)
	}
	trimmed := strings.TrimSpace(text)
	var value string
	switch {
	case c.Type&(Date|Instant) != 0:
		formatted, err := c.formatDate(trimmed)
		if err != nil {
			return nil, fault.New(fault.PropertyTypeConversion, "column %.100q: %.40q %s", c.Name, trimmed, err)
		}
		return appendText(dst, formatted)
	case c.Type&Structured != 0 && isStructured(trimmed):
		value = trimmed
	case c.Type&(Boolean|Number|String) == Boolean:
		value = parseFlag(trimmed)
	case c.Type&Boolean != 0:
		value = parseBoolean(trimmed)
	}
	if value == "" && c.Type&Number != 0 {
		decimal := c.decimal
		if c.isSheet && !isString {
			decimal = "."
		}
		point, comma := readings(trimmed, decimal)
		if c.Type&String != 0 && !looksNumeric(trimmed) { // An export would not have escaped it.
			point, comma = number{}, number{}
		}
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
	if c.Type == Boolean {
		return nil, fault.New(fault.PropertyTypeConversion, "column %.100q: %.40q must be true, false, yes, no, 1 or 0", c.Name, trimmed)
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
