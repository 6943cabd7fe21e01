package rows

import (
	"errors"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

// MaxColumns is the maximum number of distinct properties in a CSV file.
const MaxColumns = 1000

// systemColumns lists the leading columns of an exported CSV file.
var systemColumns = [...]string{"uuid", "type", "created", "modified"}

// ErrNoColumn is returned by [Writer.Append] if an entity has a property that has no CSV column.
var ErrNoColumn = errors.New("property has no CSV column")

// Layout determines the header of a CSV file and the format of its cells. It is stored in tasks, so
// its JSON field names must not change.
type Layout struct {
	Columns []string `json:"Columns"`         // property names as quoted JSON strings
	Types   []Type   `json:"Types,omitempty"` // types that occur in each column, including the flag codeLike
	// Unicode is true if the file is not ASCII. It then needs a byte order mark, without which
	// Excel assumes a legacy encoding.
	Unicode bool `json:"Unicode,omitempty"`
	// DecimalComma selects decimal commas and semicolons as separators.
	DecimalComma bool `json:"DecimalComma,omitempty"`
}

// codeLike marks a column with a number that a [Reader] would take for a string; see number.isCode.
const codeLike = Mixed + 1

// Writer encodes entities as the lines of a file. For CSV, the header must list all properties, so
// every entity must be passed to [Writer.Survey] before the header is written. A Writer is not safe
// for concurrent use.
type Writer struct {
	format      Format
	typ         string
	layout      Layout
	columnIndex map[string]int // column index by case-folded name, so that names that differ only in case share a column
	headerBytes int            // total size of layout.Columns
	cells       []string
	isSelection bool // see [Writer.Select]
}

// NewWriter returns a Writer for entities of the given type. To resume an export, pass the result
// of the previous writer's [Writer.Layout]. The Writer takes ownership of the layout's slices.
func NewWriter(format Format, typ string, layout Layout) *Writer {
	w := &Writer{format: format, typ: typ, layout: layout, columnIndex: map[string]int{}}
	// A task that was started by version 0.1 has columns without types.
	w.layout.Types = append(w.layout.Types, make([]Type, len(layout.Columns)-len(layout.Types))...)
	for i, name := range layout.Columns {
		w.columnIndex[jsontext.Member{Key: []byte(name)}.Folded()] = i
		w.headerBytes += len(name)
	}
	return w
}

// Select makes w write only the properties of each entity, without its UUID, type and timestamps.
// In CSV, the columns have the given names and order, even if no entity has a value for them. The
// names must differ when case is ignored. Select must precede all other calls.
func (w *Writer) Select(names []string) {
	w.isSelection = true
	if w.format != CSV {
		return
	}
	l := &w.layout
	for _, name := range names[len(l.Columns):] { // A resumed export already has the columns.
		w.columnIndex[casefold.String(name)] = len(l.Columns)
		l.Columns = append(l.Columns, string(jsontext.AppendString(nil, name)))
		l.Types = append(l.Types, 0)
		l.Unicode = l.Unicode || !isASCII(name)
	}
}

// Layout returns the layout that [Writer.Survey] has determined.
func (w *Writer) Layout() Layout { return w.layout }

// Survey assigns a column to each property of an entity and records the type of its value. It does
// nothing unless the format is CSV. It returns an IllegalArgument error if there are more than
// MaxColumns distinct properties, or if their names exceed 256 KiB.
func (w *Writer) Survey(e *entity.Entity) error {
	if w.format != CSV {
		return nil
	}
	l := &w.layout
	for m := range jsontext.Members(e.JSON) {
		index, known := w.columnIndex[m.Folded()]
		if !known {
			index = len(l.Columns)
			if index == MaxColumns {
				return fault.New(fault.IllegalArgument, "too many distinct properties for CSV (maximum %d); select columns, or export as JSON", MaxColumns)
			}
			w.headerBytes += len(m.Key)
			if w.headerBytes > maxHeaderBytes {
				return fault.New(fault.IllegalArgument, "property names exceed the limit of %d bytes for a CSV header; select columns, or export as JSON", maxHeaderBytes)
			}
			w.columnIndex[m.Folded()] = index
			l.Columns, l.Types = append(l.Columns, string(m.Key)), append(l.Types, 0)
			l.Unicode = l.Unicode || !isASCII(m.Name()+w.typ)
		}
		l.Types[index] |= typeOf(m.Value)
		if !l.Unicode {
			text, isString := m.Text()
			l.Unicode = !isASCII(text) || (!isString && !isASCII(string(m.Value)))
		}
	}
	return nil
}

// TypeOf returns the type of a JSON value, or zero for null.
func TypeOf(value []byte) Type { return typeOf(value) & Mixed }

// typeOf is like [TypeOf], but can also set the flag codeLike.
func typeOf(value []byte) Type {
	switch value[0] {
	case 'n':
		return 0
	case '"':
		return String
	case 't', 'f':
		return Boolean
	case '[', '{':
		return Structured
	}
	if parseNumber(string(value), '.').isCode {
		return Number | codeLike
	}
	return Number
}

// AppendHead appends the CSV header line to dst. For other formats, it returns dst unchanged.
func (w *Writer) AppendHead(dst []byte) []byte {
	if w.format != CSV {
		return dst
	}
	if w.layout.Unicode {
		dst = append(dst, bom...)
	}
	w.cells = w.cells[:0]
	if !w.isSelection {
		w.cells = append(w.cells, systemColumns[:]...)
	}
	for i, name := range w.layout.Columns {
		w.cells = append(w.cells, headerCell(jsontext.Unquote([]byte(name)), w.layout.Types[i]))
	}
	return w.appendCells(dst)
}

// headerCell returns the header of a column. It has a type suffix only if a [Reader] would
// otherwise get the type or the name wrong.
func headerCell(name string, types Type) string {
	t := types & Mixed
	if t == 0 || t&(t-1) != 0 {
		t = Mixed
	}
	_, suffix := cutType(name)
	padded := name == "" || name != strings.TrimSpace(name)
	switch {
	case suffix == 0 && !padded && (types == 0 || (types == t && t != Mixed)):
		return escape(name)
	case padded || needsEscape(name) || name[0] == '\'':
		name = "'" + name
	}
	return name + ":" + typeNames[t]
}

// Append appends the line for an entity to dst. If a property has no column, it returns dst
// unchanged and ErrNoColumn.
func (w *Writer) Append(dst []byte, e *entity.Entity) ([]byte, error) {
	if w.format != CSV && w.isSelection {
		return append(append(dst, e.JSON...), '\n'), nil
	}
	if w.format != CSV {
		return append(wire.AppendSystem(dst, e, w.typ), '\n'), nil
	}
	w.cells = w.cells[:0]
	if !w.isSelection {
		w.cells = append(w.cells, e.ID.String(), escape(w.typ), strconv.FormatInt(e.Created, 10), strconv.FormatInt(e.Modified, 10))
	}
	first := len(w.cells)
	w.cells = append(w.cells, make([]string, len(w.layout.Columns))...)
	for m := range jsontext.Members(e.JSON) {
		index, known := w.columnIndex[m.Folded()]
		if !known {
			return dst, ErrNoColumn
		}
		w.cells[first+index] = w.cellOf(m.Value, w.layout.Types[index])
	}
	return w.appendCells(dst), nil
}

// appendCells appends w.cells as one line. It quotes cells that contain any possible separator, so
// that the actual separator can be detected.
func (w *Writer) appendCells(dst []byte) []byte {
	separator := byte(',')
	if w.layout.DecimalComma {
		separator = ';'
	}
	for _, cell := range w.cells {
		isNumber := w.layout.DecimalComma && parseNumber(cell, ',').json != ""
		isEmptyLine := cell == "" && len(w.cells) == 1 // Most readers would skip it.
		needsQuotes := strings.ContainsAny(cell, separators+"\"\r\n") || cell != strings.TrimSpace(cell)
		if isEmptyLine || (needsQuotes && !isNumber) {
			cell = `"` + strings.ReplaceAll(cell, `"`, `""`) + `"`
		}
		dst = append(append(dst, cell...), separator)
	}
	clear(w.cells) // Free the cells before the caller waits for its client.
	dst[len(dst)-1] = '\n'
	return dst
}

// cellOf converts a JSON value to a cell in a column with the given types.
func (w *Writer) cellOf(value []byte, column Type) string {
	t, cell := typeOf(value), string(value)
	switch {
	case t == 0:
		return ""
	case t == String:
		return escape(jsontext.Unquote(value))
	case t&Number != 0 && w.layout.DecimalComma:
		cell = strings.Replace(cell, ".", ",", 1)
	}
	// Keep spreadsheets from rounding a long integer. The header declares that it is a number.
	if t == Number|codeLike && column == t {
		return "'" + cell
	}
	return cell
}
