package rows

import (
	"errors"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/transfer/xlsx"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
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
	// Strings describes the strings of each column as a [Reader] would see them.
	Strings []tally `json:"Strings,omitempty"`
	Rows    uint64  `json:"Rows,omitempty"`
}

// Writer encodes entities as the parts of a file. The header of a table must list all properties,
// so every entity must be passed to [Writer.Survey] before the header is written. A Writer is not
// safe for concurrent use.
type Writer struct {
	format      Format
	typ         string
	typeCell    outputCell
	layout      Layout
	columnIndex map[string]int // column index by case-folded name, so that names that differ only in case share a column
	headerBytes int            // total size of layout.Columns
	recent      []int          // column of each member of the previous entities, by position
	cells       []outputCell   // may alias an entity and system
	sheetRow    []xlsx.Cell    // cells as a workbook takes them
	system      []byte         // text of the system columns of the current row
	workbook    *xlsx.Writer
	isSelection bool // see [Writer.Select]
}

// outputCell is a cell that a [Writer] has prepared.
type outputCell struct {
	xlsx.Cell
	hasSyntax bool // whether the text has a byte that requires quotation marks in CSV
}

func textCell(text string) outputCell {
	return outputCell{xlsx.Cell{Text: text}, classesOf(text)&hasSyntax != 0}
}

// literalCell returns a cell that never needs quotation marks.
func literalCell(kind xlsx.Kind, text string) outputCell {
	return outputCell{Cell: xlsx.Cell{Kind: kind, Text: text}}
}

// NewWriter returns a Writer for entities of the given type. To resume an export, pass the result
// of the previous writer's [Writer.Layout]; a workbook can be resumed only before its header. The
// Writer takes ownership of the layout's slices.
func NewWriter(format Format, typ string, layout Layout) *Writer {
	w := &Writer{format: format, typ: typ, layout: layout, columnIndex: map[string]int{}}
	w.typeCell = textCell(w.stringCell(typ, classesOf(typ), false))
	// A task that an earlier release has started can lack these.
	w.layout.Strings = append(w.layout.Strings, make([]tally, len(layout.Columns)-len(layout.Strings))...)
	w.layout.Types = append(w.layout.Types, make([]Type, len(layout.Columns)-len(layout.Types))...)
	for i, name := range layout.Columns {
		w.columnIndex[jsontext.Member{Key: []byte(name)}.Folded()] = i
		w.headerBytes += len(name)
	}
	return w
}

// Select makes w write only the properties of each entity, without its UUID, type and timestamps.
// In a table, the columns have the given names and order, even if no entity has a value for them.
// The names must differ when case is ignored. Select must precede all other calls.
func (w *Writer) Select(names []string) {
	w.isSelection = true
	if w.format == JSON {
		return
	}
	l := &w.layout
	for _, name := range names[len(l.Columns):] { // A resumed export already has the columns.
		w.columnIndex[casefold.String(name)] = len(l.Columns)
		l.Columns = append(l.Columns, string(jsontext.AppendString(nil, name)))
		l.Types = append(l.Types, 0)
		l.Strings = append(l.Strings, tally{})
		l.Unicode = l.Unicode || !isASCII(name)
	}
}

// Layout returns the layout that [Writer.Survey] has determined.
func (w *Writer) Layout() Layout { return w.layout }

// Survey assigns a column to each property of an entity and records the type of its value. It does
// nothing for JSON. It returns an IllegalArgument error if there are more than MaxColumns distinct
// properties, if their names exceed 256 KiB, or if the entity does not fit into a workbook.
func (w *Writer) Survey(e *entity.Entity) error {
	if w.format == JSON {
		return nil
	}
	l := &w.layout
	l.Rows++
	if w.format == XLSX && l.Rows >= xlsx.MaxRows {
		return fault.New(fault.IllegalArgument, "a workbook holds at most %d entities; use a query to export fewer, or export as CSV", xlsx.MaxRows-1)
	}
	position := 0
	for m := range jsontext.Members(e.JSON) {
		index, known := w.columnOf(m, position)
		position++
		if !known {
			index = len(l.Columns)
			if index == MaxColumns {
				return fault.New(fault.IllegalArgument, "too many distinct properties for a table (maximum %d); select columns, or export as JSON", MaxColumns)
			}
			w.headerBytes += len(m.Key)
			if w.headerBytes > maxHeaderBytes {
				return fault.New(fault.IllegalArgument, "property names exceed the limit of %d bytes for a header; select columns, or export as JSON", maxHeaderBytes)
			}
			w.columnIndex[m.Folded()] = index
			l.Columns, l.Types = append(l.Columns, string(m.Key)), append(l.Types, 0)
			l.Strings = append(l.Strings, tally{})
			l.Unicode = l.Unicode || !isASCII(m.Name()+w.typ)
		}
		l.Types[index] |= typeOf(m.Value)
		text := alias(m.Value)
		var classes byteClasses
		if text[0] == '"' {
			text, classes = decodeText(m.Value)
			l.Strings[index].add(w.observe(text, classes), Position{})
		} else {
			classes = classesOf(text)
		}
		l.Unicode = l.Unicode || classes&hasNonASCII != 0
		if w.format == XLSX && !xlsx.Fits(text) {
			return fault.New(fault.IllegalArgument, "property %.100q of entity %s exceeds the %d characters of a cell; select other columns, or export as CSV", m.Name(), e.ID, xlsx.MaxCellLength)
		}
	}
	return nil
}

// columnOf returns the column of the member at the given position of its entity. Most entities
// have the same properties in the same order, so it tries the previous column for that position.
func (w *Writer) columnOf(m jsontext.Member, position int) (index int, known bool) {
	if position < len(w.recent) && w.layout.Columns[w.recent[position]] == string(m.Key) {
		return w.recent[position], true
	}
	index, known = w.columnIndex[m.Folded()]
	switch {
	case !known:
	case position < len(w.recent):
		w.recent[position] = index
	case position == len(w.recent) && position < MaxColumns:
		w.recent = append(w.recent, index)
	}
	return index, known
}

// observe returns the evidence that a reader will get from the cell for a string.
func (w *Writer) observe(text string, classes byteClasses) evidence {
	cell := w.stringCell(text, classes, false)
	if w.format == XLSX {
		cell = "'" + cell
	}
	return observeCell(cell, w.format, "")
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
	if n := parseNumber(alias(value), '.'); n.isCode {
		return Number | codeLike
	}
	return Number
}

// AppendHead appends the start of the file to dst.
func (w *Writer) AppendHead(dst []byte) []byte {
	switch {
	case w.format == JSON:
		return dst
	case w.format == CSV && w.layout.Unicode:
		dst = append(dst, bom...)
	}
	w.cells = w.cells[:0]
	if !w.isSelection {
		for _, name := range systemColumns {
			w.cells = append(w.cells, textCell(name))
		}
	}
	isText := make([]bool, len(w.cells))
	for i := range w.layout.Columns {
		w.cells = append(w.cells, textCell(w.headerCell(i)))
		isText = append(isText, w.layout.Types[i] == String)
	}
	if w.format == XLSX {
		w.workbook = xlsx.NewWriter(w.typ, isText)
	}
	return w.appendCells(dst)
}

// headerCell returns the header of column i. It has a type suffix only if a [Reader] would
// otherwise get the type or the name wrong.
func (w *Writer) headerCell(i int) string {
	name, types := jsontext.Unquote([]byte(w.layout.Columns[i])), w.layout.Types[i]
	t := types & Mixed
	if !isOneType(t) {
		t = Mixed
	}
	isInferred := types == 0 || (types == t && t != Mixed && (t != String || w.layout.Strings[i].isText()))
	_, suffix := cutType(name)
	isPath := command.IsColumnPath(name) && !isAbbreviated(name)
	isAltered := name == "" || name != strings.TrimSpace(name) || name[0] == '\'' || (isPath && !w.isSelection)
	typed := name + ":" + t.String()
	switch {
	case isAltered:
	case suffix == 0 && isInferred && observe(name, "")&(sawNumber|sawDate) == 0:
		return escape(name, false)
	case escape(typed, false) == typed:
		return typed
	}
	return escapeName(typed)
}

// Append appends the row for an entity to dst. If a property has no column, it returns dst
// unchanged and ErrNoColumn.
func (w *Writer) Append(dst []byte, e *entity.Entity) ([]byte, error) {
	if w.format == JSON && w.isSelection {
		return append(append(dst, e.JSON...), '\n'), nil
	}
	if w.format == JSON {
		return append(wire.AppendSystem(dst, e, w.typ), '\n'), nil
	}
	w.cells = w.cells[:0]
	if !w.isSelection {
		w.addSystemCells(e)
	}
	first := len(w.cells)
	w.cells = append(w.cells, make([]outputCell, len(w.layout.Columns))...)
	position := 0
	for m := range jsontext.Members(e.JSON) {
		index, known := w.columnOf(m, position)
		position++
		if !known {
			return dst, ErrNoColumn
		}
		w.cells[first+index] = w.cellOf(m.Value, w.layout.Types[index])
	}
	return w.appendCells(dst), nil
}

// addSystemCells adds the cells of systemColumns to w.cells.
func (w *Writer) addSystemCells(e *entity.Entity) {
	text := e.ID.AppendText(w.system[:0])
	created := len(text)
	text = strconv.AppendInt(text, e.Created, 10)
	modified := len(text)
	text = strconv.AppendInt(text, e.Modified, 10)
	w.system = text
	w.cells = append(w.cells, literalCell(xlsx.String, alias(text[:created])), w.typeCell,
		literalCell(xlsx.Number, alias(text[created:modified])), literalCell(xlsx.Number, alias(text[modified:])))
}

// AppendTail appends the end of the file to dst.
func (w *Writer) AppendTail(dst []byte) []byte {
	if w.workbook == nil {
		return dst
	}
	return w.workbook.AppendEnd(dst)
}

// appendCells appends w.cells as one row. In CSV, it quotes cells that contain any possible
// separator, so that the actual separator can be detected.
func (w *Writer) appendCells(dst []byte) []byte {
	defer clear(w.cells) // Free the cells before the caller waits for its client.
	if w.workbook != nil {
		w.sheetRow = w.sheetRow[:0]
		for _, cell := range w.cells {
			w.sheetRow = append(w.sheetRow, cell.Cell)
		}
		defer clear(w.sheetRow)
		return w.workbook.AppendRow(dst, w.sheetRow)
	}
	separator := byte(',')
	if w.layout.DecimalComma {
		separator = ';'
	}
	for _, cell := range w.cells {
		text := cell.Text
		isEmptyLine := text == "" && len(w.cells) == 1 // Most readers would skip it.
		needsQuotes := cell.hasSyntax || len(strings.TrimSpace(text)) < len(text)
		if isEmptyLine || needsQuotes {
			dst = append(append(append(dst, '"'), strings.ReplaceAll(text, `"`, `""`)...), '"')
		} else {
			dst = append(dst, text...)
		}
		dst = append(dst, separator)
	}
	dst[len(dst)-1] = '\n'
	return dst
}

// cellOf converts a JSON value to a cell in a column with the given types.
func (w *Writer) cellOf(value []byte, column Type) outputCell {
	t, text := typeOf(value), alias(value)
	switch {
	case t == 0:
		return outputCell{}
	case t == String:
		text, classes := decodeText(value)
		return outputCell{xlsx.Cell{Text: w.stringCell(text, classes, column != String)}, classes&hasSyntax != 0}
	case t == Boolean:
		return literalCell(xlsx.Boolean, text)
	case t == Structured && w.format == CSV:
		return textCell(escapeJSON(text))
	case t == Structured:
		return textCell(text)
	case w.layout.DecimalComma:
		text = strings.Replace(text, ".", ",", 1)
	// A spreadsheet would round a long integer. The header declares that the text is a number.
	case w.format == XLSX && t == Number|codeLike && column == t:
		return textCell(text)
	}
	return literalCell(xlsx.Number, text)
}

// stringCell returns the text of the cell for a string. isMixed is true if its column also has
// other types, so that the header cannot declare it. It adds nothing but apostrophes.
func (w *Writer) stringCell(text string, classes byteClasses, isMixed bool) string {
	if !isMixed && classes&(hasSign|hasApostrophe) == 0 {
		return text
	}
	if w.format == CSV {
		return escape(text, isMixed)
	}
	if (isMixed || strings.HasPrefix(text, "'")) && isStructured(strings.TrimSpace(strings.TrimLeft(text, "'"))) {
		return "'" + text
	}
	return text
}
