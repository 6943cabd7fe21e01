package xlsx

import (
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
)

const (
	// maxRowBytes limits the text of one row, in which shared strings can be repeated.
	maxRowBytes = 4 << 20
	// maxFilledColumns limits the empty cells that a small row can imply.
	maxFilledColumns = 1004
)

// Rows reads the rows of a sheet.
type Rows struct {
	workbook *Workbook
	part     *part
	number   int // of the previous row
	cells    []Cell
}

// Rows returns a reader for the rows of a sheet. It loads the strings that all sheets share, and
// calls reserve with their size as it grows. It must be called at most once.
func (w *Workbook) Rows(sheet Sheet, reserve func(bytes int) error) (*Rows, error) {
	if err := w.readStyles(); err != nil {
		return nil, err
	}
	if err := w.readStrings(reserve); err != nil {
		return nil, err
	}
	p, err := w.open(sheet.part)
	return &Rows{workbook: w, part: p}, err
}

// Offset returns the number of uncompressed bytes that the reader has consumed.
func (r *Rows) Offset() int64 { return r.part.decoder.InputOffset() }

// Next returns the cells of the next row, which are valid until the next call, and the number of
// omitted rows before it. A formula yields its saved result. Next returns io.EOF after the last
// row.
func (r *Rows) Next() (cells []Cell, skipped int, err error) {
	for {
		token, err := r.part.token()
		if err != nil {
			return nil, 0, err
		}
		start, ok := token.(xml.StartElement)
		if !ok || start.Name.Local != "row" {
			continue
		}
		number := r.number + 1
		if text := attribute(start, "r"); text != "" {
			number, _ = strconv.Atoi(text) // The next check rejects an invalid number.
		}
		if number <= r.number || number > MaxRows {
			return nil, 0, errCorrupt(fmt.Errorf("the row after row %d has an invalid number", r.number))
		}
		skipped = number - r.number - 1
		r.number = number
		err = r.readCells()
		return r.cells, skipped, err
	}
}

func (r *Rows) readCells() error {
	r.cells = r.cells[:0]
	column, size := -1, 0
	return r.part.each(func(start xml.StartElement) error {
		if start.Name.Local != "c" {
			return nil
		}
		previous := column
		column = columnOf(attribute(start, "r"), previous+1)
		if column <= previous || column >= maxColumns {
			return errCorrupt(fmt.Errorf("row %d has a cell at an invalid position", r.number))
		}
		text, err := r.part.text()
		if err != nil {
			return err
		}
		if r.part.isUncomputed && attribute(start, "t") != "str" {
			return fault.New(fault.IllegalArgument, "formula in cell %s%d has no saved result; open the workbook in a spreadsheet, and save it", columnName(column), r.number)
		}
		if text != "" && column >= maxFilledColumns {
			return fault.New(fault.IllegalArgument, "cell %s%d must be empty, because a sheet can have at most %d columns", columnName(column), r.number, maxFilledColumns)
		}
		cell, err := r.workbook.cellOf(start, text)
		if err != nil {
			return errCorrupt(fmt.Errorf("cell %s%d %w", columnName(column), r.number, err))
		}
		if cell.Text != "" {
			r.cells = append(r.cells, make([]Cell, column-len(r.cells))...)
			r.cells = append(r.cells, cell)
		}
		size += len(cell.Text)
		if size > maxRowBytes {
			return fault.New(fault.IllegalArgument, "row %d exceeds %d bytes", r.number, maxRowBytes)
		}
		return nil
	})
}

// columnOf returns the zero-based column of a position such as "AB12", or next if it has no
// letters.
func columnOf(position string, next int) int {
	column := 0
	for _, c := range position {
		if c >= 'A' && c <= 'Z' && column <= maxColumns {
			column = 26*column + int(c-'A'+1)
		}
	}
	if column == 0 {
		return next
	}
	return column - 1
}

// cellOf interprets the text within the element of a cell.
func (w *Workbook) cellOf(start xml.StartElement, text string) (Cell, error) {
	if text == "" {
		return Cell{}, nil
	}
	switch attribute(start, "t") {
	case "s":
		i, err := strconv.Atoi(strings.TrimSpace(text))
		if shared, ok := w.sharedString(i); ok && err == nil {
			return Cell{String, shared}, nil
		}
		return Cell{}, errors.New("refers to a missing string")
	case "b":
		return Cell{Boolean, strconv.FormatBool(isTrue(text))}, nil
	case "d":
		if strings.Trim(text, "0123456789-T:.Z+") != "" {
			return Cell{}, errors.New("has an invalid date")
		}
		return Cell{Date, text}, nil
	case "", "n":
	default:
		return Cell{String, text}, nil
	}
	n, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
	if err != nil {
		return Cell{}, errors.New("has an invalid number")
	}
	if math.IsNaN(n) || math.IsInf(n, 0) {
		return Cell{String, "#NUM!"}, nil
	}
	// Programs write 0.1 as 0.10000000000000001. Only an integer can need more digits than a float.
	if strings.ContainsAny(text, ".eE ") || !json.Valid([]byte(text)) {
		shortest, _ := json.Marshal(n) // It is finite.
		text = string(shortest)
	}
	var s style
	if i, _ := strconv.Atoi(attribute(start, "s")); i >= 0 && i < len(w.styles) { // The default is 0.
		s = w.styles[i]
	}
	return w.numberCell(text, n, s), nil
}
