package rows

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

const (
	// maxRow is the maximum size of a row in bytes, including any preceding empty lines. It is
	// large enough for the largest entity, even after CSV quoting.
	maxRow = 10 << 20
	// maxEmpty is the maximum number of bytes of empty CSV lines that one call to Next skips. It is
	// large because a spreadsheet can write a million empty lines.
	maxEmpty = 1 << 20
	maxCells = len(systemColumns) + MaxColumns
	// maxHeaderBytes is the maximum size of the CSV header. It is limited because the column names
	// are repeated in every row's JSON.
	maxHeaderBytes = 256 << 10
	bufferSize     = 64 << 10
	blank          = " \t\r\n"
)

var windows1252 = charmap.Windows1252

// Position is the position of a [Reader] in a file. The zero value is the start of the file. It is
// stored in tasks, so its JSON field names must not change.
type Position struct {
	Offset int64  `json:"Offset"` // byte offset in the file
	Line   uint64 `json:"Line"`   // number of lines or array elements before the position
	Closed bool   `json:"Closed"` // true if the closing bracket of the JSON array has been read
}

// Row is one line of a file or one element of a JSON array. If both the JSON and Fault fields are
// nil, the Row is a placeholder for a long run of empty lines that the reader skipped.
type Row struct {
	Line uint64 // one-based number of the line on which the row starts
	// the row as JSON, usable until the next call to Next; rows from a JSON file are not checked
	// for syntax errors
	JSON  []byte
	Fault *fault.Error // reason that the row could not be converted to JSON; later rows may still be valid
	// Doubts is set only for the CSV rows of an update.
	Doubts []Doubt
}

// Reader reads a file row by row. It is not safe for concurrent use.
type Reader struct {
	*source

	lines    uint64 // see Position.Line
	closed   bool   // see Position.Closed
	rowStart int64  // byte offset at which the current row starts
	next     func() (Row, error)
	text     []byte
	warnings map[string][]string // affected columns by warning

	isDocument bool // whether the file is one JSON object that is not read as JSON Lines
	closer     byte // bracket or brace that ends the list of records

	// The remaining fields are used only for CSV.
	isPadded        bool // whether a space follows each separator of the header, and is not part of a cell
	updates         bool // see Config.Updates
	dialect         Dialect
	separator       byte
	decoder         *encoding.Decoder // nil if the source yields UTF-8
	detectsEncoding bool              // whether neither the file nor the dialect specifies an encoding
	columns         []Column
	cells           []string // cells of the current row, not yet decoded
	width           int      // number of cells in the current row, including trailing empty cells
	misquoted       bool     // whether the current row has text after a closing quotation mark
}

// Config specifies how a file is read.
type Config struct {
	Outline Outline // completed outline of a JSON file; the other fields apply only to CSV

	Dialect Dialect
	Survey  Survey // completed survey of the file, made with the same dialect
	Typed   bool   // true to infer the types of undeclared columns; false to import them as strings
	// Updates specifies that the rows update entities. An empty cell then becomes null instead of
	// being omitted, and a row must have a cell for each column.
	Updates bool
	// Declare, if not nil, restricts the types of the given columns to the types that the
	// collection allows. It may also correct the letter case of their names, and set Column.Stored.
	Declare func(columns []Column) error
}

// NewReader returns a Reader that starts at the given position. The first line of a CSV file
// contains the property names. NewReader returns an IllegalArgument error if the file is not text,
// its header is invalid, or its separator, encoding or records cannot be determined.
func NewReader(file io.ReaderAt, format Format, cfg *Config, at Position) (*Reader, error) {
	r, err := open(file, format, cfg)
	if err != nil {
		return nil, err
	}
	if format == CSV {
		if err := r.configure(cfg); err != nil {
			return nil, err
		}
	}
	r.resume(at)
	return r, nil
}

// open returns a Reader that has consumed everything before the first row. For CSV, r.cells holds
// the header.
func open(file io.ReaderAt, format Format, cfg *Config) (*Reader, error) {
	src, err := newSource(file)
	if err != nil {
		return nil, err
	}
	sample, err := src.sample()
	if err != nil {
		return nil, err
	}
	r := &Reader{source: src, closer: ']', updates: cfg.Updates, dialect: cfg.Dialect, warnings: map[string][]string{}}
	if format == CSV {
		r.next = r.record
		return r, r.readHeader(sample)
	}
	offset, warning, err := cfg.Outline.locate()
	if warning != "" {
		r.warnings[warning] = nil
	}
	switch {
	case err != nil:
	case offset > 0 && cfg.Outline.SelectsMembers():
		r.next = r.member
		r.isDocument = true
		r.closer = '}'
		r.seek(offset)
	case offset > 0:
		r.next, r.isDocument = r.element, true
		r.seek(offset)
	case cfg.Outline.IsSingle:
		r.next, r.isDocument = r.line, cfg.Outline.IsMultiline
	case jsontext.First(sample) == '[':
		r.next, err = r.element, r.advance(bytes.IndexByte(sample, '[')+1)
	default:
		r.next = r.line
		// Some lines of an indented document are valid objects, but they are not its records.
		first, _, complete := bytes.Cut(bytes.TrimLeft(sample, blank), []byte{'\n'})
		first = bytes.TrimRight(first, blank)
		if complete && (bytes.HasSuffix(first, []byte{'{'}) || bytes.HasSuffix(first, []byte{'['})) {
			err = fault.New(fault.IllegalArgument, "file must be a JSON array of objects or have one object per line, or be one complete object; its first object spans several lines, but is incomplete or followed by more data")
		}
	}
	return r, err
}

func (r *Reader) resume(at Position) {
	if at.Offset > r.offset {
		r.seek(at.Offset)
		r.lines, r.closed = at.Line, at.Closed
	}
}

// readHeader determines the separator of a CSV file and reads the header into r.cells.
func (r *Reader) readHeader(sample []byte) (err error) {
	r.detectsEncoding = !r.isUnicode && r.dialect.Encoding == ""
	if !r.isUnicode {
		if r.decoder, err = r.dialect.decoder(); err != nil {
			return err
		}
	}
	separator := r.dialect.Separator
	if match := separatorLine.FindSubmatch(sample); match != nil {
		separator = cmp.Or(separator, string(match[1]))
		r.lines = 1
		invalidErr := Dialect{Separator: separator}.Validate()
		readErr := r.advance(len(match[0]))
		if err := cmp.Or(invalidErr, readErr); err != nil {
			return err
		}
	}
	if separator != "" {
		r.separator = separator[0]
	} else if r.separator, err = detectSeparator(sample); err != nil {
		return err
	}
	if _, err := r.split(); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	switch {
	case r.offset > maxHeaderBytes:
		return fault.New(fault.IllegalArgument, "CSV header exceeds %d bytes", maxHeaderBytes)
	case len(r.cells) > maxCells:
		return fault.New(fault.IllegalArgument, "too many columns (maximum %d)", maxCells)
	case len(r.cells) == 0:
		return fault.New(fault.IllegalArgument, "CSV file has no header")
	case r.misquoted:
		return fault.New(fault.IllegalArgument, "header: %s", errMisquoted().Message)
	}
	isUnpadded := func(cell string) bool { return !strings.HasPrefix(cell, " ") }
	r.isPadded = len(r.cells) > 1 && !slices.ContainsFunc(r.cells[1:], isUnpadded)
	r.cells = append(r.cells, make([]string, min(r.width, maxCells)-len(r.cells))...) // Restore the unnamed columns at the end.
	return nil
}

// configure determines the encoding and the columns of a CSV file whose header r has just read.
func (r *Reader) configure(cfg *Config) error {
	if !cfg.Survey.Done || len(cfg.Survey.Columns) != len(r.cells) {
		return errors.New("CSV survey is incomplete or belongs to another file")
	}
	if r.detectsEncoding && cfg.Survey.isLegacy() {
		if cfg.Survey.Foreign {
			return fault.New(fault.IllegalArgument, `file is neither UTF-8 nor Windows-1252; save it as UTF-8, or specify "encoding", such as windows-1251`)
		}
		r.decoder, r.warnings[warnEncoding] = windows1252.NewDecoder(), nil
	}
	if err := r.nameColumns(cfg.Survey.Columns); err != nil {
		return err
	}
	return r.typeColumns(cfg)
}

// decode converts a cell to UTF-8.
func (r *Reader) decode(cell string) (string, *fault.Error) {
	switch {
	case isASCII(cell):
		return cell, nil
	case r.decoder == nil:
		if utf8.ValidString(cell) {
			return cell, nil
		}
	case r.detectsEncoding && utf8.ValidString(cell): // The file mixes two encodings.
	default:
		if text, err := r.decoder.String(cell); err == nil && !strings.ContainsRune(text, utf8.RuneError) {
			return text, nil
		}
	}
	return "", fault.New(fault.IllegalArgument, `text does not match the encoding of the file; save the file as UTF-8, or specify "encoding"`)
}

func errMisquoted() *fault.Error {
	return fault.New(fault.IllegalArgument, "text follows the closing quotation mark of a cell; quotation marks within a quoted cell must be doubled")
}

// Position returns the position after the last row that was read.
func (r *Reader) Position() Position {
	return Position{Offset: r.offset, Line: r.lines, Closed: r.closed}
}

// Next returns the next row, or io.EOF after the last row. It returns an IllegalArgument error if
// the end of a row cannot be determined. The Reader must not be used after an error.
func (r *Reader) Next() (Row, error) {
	r.rowStart = r.offset
	return r.next()
}

// read returns the next byte of the current row. The line argument is the row's starting line
// number, which is used in error messages.
func (r *Reader) read(line uint64) (byte, error) {
	if r.offset-r.rowStart > maxRow {
		return 0, fault.New(fault.IllegalArgument, "line %d exceeds %d bytes", line, maxRow)
	}
	return r.readByte()
}

// line reads one row of a JSON Lines file, or the whole of a document.
func (r *Reader) line() (Row, error) {
	for r.text = r.text[:0]; ; {
		c, err := r.read(r.lines + 1)
		switch {
		case errors.Is(err, io.EOF) && len(r.text) > 0, err == nil && c == '\n' && !r.isDocument:
			r.lines++
			if len(r.text) > 0 {
				return Row{Line: r.lines, JSON: r.text}, nil
			}
		case err != nil:
			return Row{}, err
		default:
			r.keep(c)
		}
	}
}

// keep appends a byte to the current JSON row, skipping leading white space.
func (r *Reader) keep(c byte) {
	if len(r.text) > 0 || strings.IndexByte(blank, c) < 0 {
		r.text = append(r.text, c)
	}
}

// element reads one element of a JSON array and the comma or bracket that follows it.
func (r *Reader) element() (Row, error) {
	depth := 0
	quoted := false
	escaped := false
	for r.text = r.text[:0]; ; {
		c, err := r.read(r.lines + 1)
		switch {
		case r.closed && r.isDocument:
			return Row{}, io.EOF
		case errors.Is(err, io.EOF) && !r.closed:
			return Row{}, fault.New(fault.IllegalArgument, "unexpected end of file in array element %d", r.lines+1)
		case err != nil:
			return Row{}, err
		case r.closed && strings.IndexByte(blank, c) < 0:
			return Row{}, fault.New(fault.IllegalArgument, "unexpected data after the end of the array (%d elements)", r.lines)
		case quoted:
			quoted = escaped || c != '"'
			escaped = !escaped && c == '\\'
		case c == '"':
			quoted = true
		case c == '{' || c == '[':
			depth++
		case depth > 0 && (c == '}' || c == ']'):
			depth--
		case depth == 0 && (c == ',' || c == r.closer):
			r.closed = c == r.closer
			if len(r.text) == 0 {
				continue
			}
			r.lines++
			return Row{Line: r.lines, JSON: r.text}, nil
		}
		r.keep(c)
	}
}

// member reads one member of a JSON object. The row is the member's value, with the member's name
// in the property "key".
func (r *Reader) member() (Row, error) {
	row, err := r.element()
	if err != nil {
		return row, err
	}
	object := slices.Concat([]byte("{"), row.JSON, []byte("}"))
	if json.Valid(object) {
		for m := range jsontext.Members(object) {
			if m.Value[0] != '{' {
				break
			}
			own, hasKey := jsontext.Find(m.Value, "key")
			if text, _ := own.Text(); hasKey && text == m.Name() {
				row.JSON = m.Value
				return row, nil
			}
			if hasKey && r.updates {
				return Row{Line: row.Line, Fault: fault.New(fault.IllegalArgument, `member %.100q has its own property "key", which is needed for the member's name; rename that property`, m.Name())}, nil
			}
			rest := bytes.TrimLeft(m.Value[1:], blank)
			separator := []byte(",")
			if rest[0] == '}' {
				separator = nil
			}
			row.JSON = slices.Concat([]byte(`{"key":`), m.Key, separator, rest)
			return row, nil
		}
	}
	return Row{Line: row.Line, Fault: fault.New(fault.JSONMapping, "value of the member must be a valid JSON object")}, nil
}

// record reads one CSV row and converts it to a JSON object. See [Config.Updates] for empty cells.
func (r *Reader) record() (Row, error) {
	line, err := r.split()
	switch {
	case err != nil || len(r.cells) == 0:
		return Row{}, err
	case r.misquoted:
		return Row{Line: line, Fault: errMisquoted()}, nil
	case len(r.cells) > len(r.columns):
		return Row{Line: line, Fault: fault.New(fault.IllegalArgument, "row has more cells than the header (%d columns)", len(r.columns))}, nil
	}
	if r.updates {
		// A truncated line must not remove properties.
		isUsed := func(c Column) bool { return !c.isUnused }
		if r.width < len(r.columns) && slices.ContainsFunc(r.columns[r.width:], isUsed) {
			return Row{Line: line, Fault: fault.New(fault.IllegalArgument, "row has fewer cells than the header (%d columns); add separators for its empty cells", len(r.columns))}, nil
		}
		r.cells = append(r.cells, make([]string, len(r.columns)-len(r.cells))...)
	}
	var doubts []Doubt
	r.text = append(r.text[:0], '{')
	for i, raw := range r.cells {
		c := &r.columns[i]
		cell, invalid := r.decode(raw)
		if invalid != nil {
			return Row{Line: line, Fault: invalid}, nil
		}
		isEmpty := cell == "" || (c.Type&String == 0 && strings.TrimSpace(cell) == "")
		if isEmpty && (!r.updates || c.isUnused) {
			continue
		}
		if len(r.text) > 1 {
			r.text = append(r.text, ',')
		}
		r.text = append(jsontext.AppendString(r.text, c.Name), ':')
		if isEmpty {
			r.text = append(r.text, "null"...)
			continue
		}
		doubt, invalid := r.appendCell(c, cell)
		if invalid != nil {
			return Row{Line: line, Fault: invalid}, nil
		}
		if doubt != nil {
			doubts = append(doubts, *doubt)
		}
	}
	r.text = append(r.text, '}')
	return Row{Line: line, JSON: r.text, Doubts: doubts}, nil
}

// appendCell appends the JSON value of a nonblank cell to r.text.
func (r *Reader) appendCell(c *Column, cell string) (doubt *Doubt, invalid *fault.Error) {
	if !r.updates {
		r.text, invalid = c.appendValue(r.text, cell)
		return nil, invalid
	}
	value, doubt, invalid := c.updateValue(cell)
	if len(r.text)+len(value) > maxRow {
		return nil, errRowTooLarge()
	}
	r.text = append(r.text, value...)
	return doubt, invalid
}

func errRowTooLarge() *fault.Error {
	return fault.New(fault.EntityTooLarge, "row exceeds %d bytes as JSON", maxRow)
}

// split reads the cells of the next nonempty CSV row into r.cells and returns the line on which the
// row starts. It drops trailing empty cells and keeps at most maxCells+1 cells. After skipping
// maxEmpty bytes of empty lines, it returns early with no cells.
func (r *Reader) split() (line uint64, err error) {
	for r.cells = r.cells[:0]; len(r.cells) == 0 && err == nil && r.offset-r.rowStart < maxEmpty; {
		line, r.misquoted = r.lines+1, false
		filled := 0
		for more := true; more && err == nil; {
			if more, err = r.cell(line); len(r.cells) <= maxCells {
				r.cells = append(r.cells, string(r.text))
			}
			if len(r.text) > 0 {
				filled = len(r.cells)
			}
		}
		r.cells, r.width = r.cells[:filled], len(r.cells)
	}
	if errors.Is(err, io.EOF) && len(r.cells) > 0 { // The last line does not need a line terminator.
		r.lines++
		return line, nil
	}
	return line, err
}

// cell reads one cell into r.text and reports whether the row has more cells. As in spreadsheets,
// quotation marks are literal in a cell that does not start with a quotation mark.
func (r *Reader) cell(line uint64) (more bool, err error) {
	r.text = r.text[:0]
	if r.isPadded && len(r.cells) > 0 {
		r.skip(' ')
	}
	startsQuoted := r.skip('"')
	for quoted := startsQuoted; ; {
		c, err := r.read(line)
		switch {
		case errors.Is(err, io.EOF) && quoted:
			return false, fault.New(fault.IllegalArgument, "line %d: unterminated quoted field", line)
		case err != nil:
			return false, err
		case quoted && c == '"' && !r.skip('"'):
			quoted = false
			continue
		case quoted:
			if c == '\n' {
				r.lines++
			}
		case c == r.separator:
			return true, nil
		case c == '\r' || c == '\n':
			r.lines++
			if c == '\r' {
				r.skip('\n')
			}
			return false, nil
		case startsQuoted && c == ' ':
			continue
		case startsQuoted:
			r.misquoted = true
		}
		r.text = append(r.text, c)
	}
}
