package rows

import (
	"io"

	"github.com/trellisdb/trellis/internal/fault"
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

// Position is the position of a [Reader] in a file. The zero value is the start of the file. It is
// stored in tasks, so its JSON field names must not change.
type Position struct {
	Offset int64  `json:"Offset"` // byte offset in the file
	Line   uint64 `json:"Line"`   // number of lines or array elements before the position
	Closed bool   `json:"Closed"` // true if the closing bracket of the JSON array has been read
}

// Row is one line of a file or one element of a JSON array. If both the JSON and Fault fields are
// nil, the Row is a placeholder for lines that contain no data.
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

	cfg       *Config
	lines     uint64 // see Position.Line
	closed    bool   // see Position.Closed
	rowStart  int64  // byte offset at which the current row starts
	next      func() (Row, error)
	text      []byte
	warnings  map[string][]string // affected columns by warning
	questions []*Question

	isDocument bool // whether the file is one JSON object that is not read as JSON Lines
	isLines    bool
	closer     byte // bracket or brace that ends the list of records

	table
}

// Config specifies how a file is read.
type Config struct {
	Format  Format
	Mapping Mapping
	// Updates specifies that the rows update entities. An empty cell then becomes null instead of
	// being omitted, a row must have a cell for each column, and paths are not nested.
	Updates bool

	Outline Outline // completed outline of a JSON file; the other fields apply only to tables

	Dialect Dialect
	Survey  Survey // completed survey of the file, made with the same format and dialect
	Typed   bool   // true to infer the types of undeclared columns; false to import them as strings
	// Declare, if not nil, restricts the types of the given columns to the types that the
	// collection allows. It may also correct the letter case of their names, and set Column.Stored
	// and Column.IsFlat.
	Declare func(columns []Column) error
}

// NewReader returns a Reader for a UTF-8 file that starts at the given position. It returns an
// IllegalArgument error, which may be a [Question], if it cannot determine the columns or records.
func NewReader(file io.ReaderAt, cfg *Config, at Position) (*Reader, error) {
	r, err := newReader(file, cfg)
	if err != nil {
		return nil, err
	}
	if cfg.Format == JSON {
		err = r.openJSON()
	} else {
		err = r.openTable()
	}
	if err != nil {
		return nil, err
	}
	r.resume(at)
	return r, nil
}

func newReader(file io.ReaderAt, cfg *Config) (*Reader, error) {
	src, err := newSource(file)
	return &Reader{source: src, cfg: cfg, closer: ']', warnings: map[string][]string{}}, err
}

// resume moves to a position, unless the reader has passed it.
func (r *Reader) resume(at Position) {
	if at.Offset > r.offset {
		r.moveTo(at)
	}
}

func (r *Reader) moveTo(at Position) {
	r.seek(at.Offset)
	r.lines = at.Line
	r.closed = at.Closed
	r.rowStart = at.Offset
}

// Questions returns the ambiguities of a table. If there are any, the rows are only provisional.
func (r *Reader) Questions() []*Question { return r.questions }

// Position returns the position after the last row that was read.
func (r *Reader) Position() Position {
	return Position{Offset: r.offset, Line: r.lines, Closed: r.closed}
}

// Next returns the next row, or io.EOF after the last row. It returns an IllegalArgument error if
// the end of a row cannot be determined. The Reader must not be used after an error.
func (r *Reader) Next() (Row, error) {
	r.rowStart = r.offset
	row, err := r.next()
	if row.JSON != nil && r.cfg.Format == JSON {
		row.JSON, row.Fault = r.cfg.Mapping.apply(row.JSON)
	}
	return row, err
}

// read returns the next byte of the current row. The line argument is the row's starting line
// number, which is used in error messages.
func (r *Reader) read(line uint64) (byte, error) {
	if r.offset-r.rowStart > maxRow {
		return 0, fault.New(fault.IllegalArgument, "line %d exceeds %d bytes", line, maxRow)
	}
	return r.readByte()
}

func errRowTooLarge() *fault.Error {
	return fault.New(fault.EntityTooLarge, "row exceeds %d bytes as JSON", maxRow)
}
