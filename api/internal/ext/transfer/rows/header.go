package rows

import (
	"cmp"
	"errors"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
)

const (
	// maxTitleRows is the number of nonempty rows among which the header is detected.
	maxTitleRows = 20
	// sampleRows is the number of rows from which the width of a table is estimated.
	sampleRows = 3 * maxTitleRows
)

// Header describes the start of a table. It is stored in tasks, so its JSON field names must not
// change.
type Header struct {
	At        Position `json:"At"`   // start of the header or, if there is none, of the first row
	Line      uint64   `json:"Line"` // 0 if the table has no header
	Width     int      `json:"Width"`
	Separator byte     `json:"Separator"`
	HasTitle  bool     `json:"HasTitle,omitempty"` // whether nonempty lines precede the header
	// IsPadded is true if a space follows each separator of the header, and is not part of a cell.
	IsPadded bool `json:"IsPadded,omitempty"`
	// IsAligned is true if cells are filled with spaces, as in the output of a database's shell.
	IsAligned bool `json:"IsAligned,omitempty"`
}

// sampleRow describes one of the first nonempty rows of a file.
type sampleRow struct {
	at             Position
	line, lastLine uint64
	width, filled  int    // number of cells, and of nonempty cells
	value          string // first cell that is a number or a date
	isRule         bool
	startsBlank    bool
}

// findHeader sets r.header for a reader that is at the start of the file.
func (r *Reader) findHeader() error {
	if err := r.findSeparator(); err != nil {
		return err
	}
	sample, err := r.sampleRows()
	if err != nil {
		return err
	}
	i, err := r.chooseHeader(sample)
	if err != nil {
		return err
	}
	r.header.At = sample[i].at
	r.header.Line = sample[i].line
	r.header.Width = min(sample[i].width, maxCells)
	r.header.HasTitle = i > 0 || r.header.HasTitle
	r.header.IsAligned = r.header.Separator == '|' && i+1 < len(sample) && sample[i+1].isRule
	r.moveTo(r.header.At)
	if err := r.split(); err != nil {
		return err
	}
	switch {
	case len(r.cells) > maxCells:
		return fault.New(fault.IllegalArgument, "too many columns (maximum %d)", maxCells)
	case r.misquoted:
		return fault.New(fault.IllegalArgument, "header: %s", r.errMisquoted().Message)
	}
	if named := r.cfg.Dialect.HeaderLine; named != nil && *named == 0 {
		r.header.Line = 0
	} else if r.offset-r.header.At.Offset > maxHeaderBytes {
		return fault.New(fault.IllegalArgument, "header exceeds %d bytes", maxHeaderBytes)
	}
	if r.cfg.Format == XLSX { // A sheet omits the empty cells at the end of a row.
		widest := slices.MaxFunc(sample[i:], func(a, b sampleRow) int { return cmp.Compare(a.width, b.width) })
		r.header.Width = min(widest.width, maxCells)
	}
	isUnpadded := func(cell string) bool { return !strings.HasPrefix(cell, " ") }
	r.header.IsPadded = len(r.cells) > 1 && !slices.ContainsFunc(r.cells[1:], isUnpadded)
	return nil
}

// findSeparator determines the separator, and consumes a line that announces it.
func (r *Reader) findSeparator() error {
	if r.cfg.Format == XLSX {
		r.header.Separator = ','
		return nil
	}
	sample, err := r.peek(bufferSize)
	if err != nil {
		return err
	}
	d := Dialect{Separator: r.cfg.Dialect.Separator}
	if match := separatorLine.FindSubmatch(sample); match != nil {
		d.Separator = cmp.Or(d.Separator, string(match[1]))
		r.lines = 1
		r.discard(len(match[0]))
	}
	if d.Separator != "" {
		r.header.Separator = d.Separator[0]
		return d.Validate()
	}
	r.header.Separator, err = detectSeparator(sample)
	return err
}

// sampleRows reads the first nonempty rows, starting at the line of the header if that is known.
func (r *Reader) sampleRows() (sample []sampleRow, err error) {
	for start := r.offset; len(sample) < sampleRows && r.offset-start < maxEmpty; {
		at := r.Position()
		r.rowStart = r.offset
		err := r.split()
		// A later pass reports a row that is too large.
		if errors.Is(err, io.EOF) || (len(sample) > 0 && fault.Is(err, fault.IllegalArgument)) {
			break
		}
		if err != nil {
			return nil, err
		}
		named := r.cfg.Dialect.HeaderLine
		if named != nil && r.line < *named && len(r.cells) > 0 {
			r.header.HasTitle = true
		} else if len(r.cells) > 0 {
			sample = append(sample, r.describeRow(at))
		}
	}
	if len(sample) == 0 {
		return nil, fault.New(fault.IllegalArgument, "file has no header")
	}
	return sample, nil
}

func (r *Reader) describeRow(at Position) sampleRow {
	row := sampleRow{at: at, line: r.line, lastLine: r.lastLine, width: r.width, isRule: r.isRule(), startsBlank: r.cells[0] == ""}
	for _, cell := range r.cells {
		if strings.TrimSpace(cell) != "" {
			row.filled++
		}
		if row.value == "" && r.observe(cell)&(sawNumber|sawDate) != 0 {
			row.value = cell
		}
	}
	return row
}

// chooseHeader returns the index of the header, or of the first row if there is no header. A title
// is a row that is narrower than most rows, or has at most half as many nonempty cells.
func (r *Reader) chooseHeader(sample []sampleRow) (int, error) {
	if named := r.cfg.Dialect.HeaderLine; named != nil {
		if *named != 0 && sample[0].line != *named {
			return 0, fault.New(fault.IllegalArgument, "headerLine must be a line on which a nonempty row starts, such as %d (got %d)", sample[0].line, *named)
		}
		return 0, nil
	}
	var counts, widths []int
	for _, row := range sample {
		counts = append(counts, row.filled)
		widths = append(widths, row.width)
	}
	slices.Sort(counts)
	slices.Sort(widths)
	typical, width := counts[len(counts)*3/4], widths[(len(widths)-1)/2]
	i := slices.IndexFunc(sample, func(row sampleRow) bool {
		isIndexed := row.startsBlank && row.filled == row.width-1 && row.width >= typical // as pandas writes it
		return row.width >= width && (2*row.filled > typical || isIndexed)
	})
	i = max(i, 0)
	first, header := sample[0], sample[i]
	if i == 0 && first.value == "" {
		return 0, nil
	}
	lines := []string{strconv.FormatUint(first.line, 10), "0"}
	if i == 0 {
		return 0, Ask("headerLine", lines, "line %d may be a row instead of the header, because it contains %.40q; set OPTION to the line of the header, or to 0 if there is none", first.line, first.value)
	}
	hasValues := slices.ContainsFunc(sample[i+1:], func(row sampleRow) bool { return row.value != "" })
	isPadded := first.filled == 1 && first.width >= header.width && header.filled > 2
	isSetOff := isPadded || header.line > sample[i-1].lastLine+1
	if header.value == "" && i < maxTitleRows && (hasValues || isSetOff) {
		return i, nil
	}
	lines[1] = strconv.FormatUint(header.line, 10)
	return 0, Ask("headerLine", lines, "line %d has fewer cells than line %d, so it may be a title; set OPTION to the line of the header, or to 0 if there is none", first.line, header.line)
}

// readHeader returns the cells of the header that a survey has found, and moves to the first row.
func (r *Reader) readHeader() ([]string, error) {
	r.header = r.cfg.Survey.Header
	r.moveTo(r.header.At)
	names := make([]string, r.header.Width)
	if r.header.Line == 0 {
		return names, nil
	}
	err := r.split()
	copy(names, r.cells)
	r.headerCells = slices.Clone(r.cells)
	return names, err
}

var (
	ruleCell = regexp.MustCompile(`^[ :+=|-]*(---|===)[ :+=|-]*$`)
	rowCount = regexp.MustCompile(`^\(\d+ (rows?|row\(s\)|Zeilen?|lignes?|filas?|行)( affected)?\)$`)
	total    = regexp.MustCompile(`^(?i)'?\s*((grand |sub)?totale?s?|(zwischen)?sum(me|a)?|netto|brutto|somme|gesamt(summe|ergebnis)?|totaal|合計|総計|合计|总计|итого)\s*:?\s*$`)
)

// isRule reports whether the current row is a horizontal line.
func (r *Reader) isRule() bool {
	isText := func(cell string) bool { return cell != "" && !ruleCell.MatchString(cell) }
	first := cmp.Or(r.cells...)
	return first != "" && strings.IndexByte(" :+=-", first[0]) >= 0 && !slices.ContainsFunc(r.cells, isText)
}

// isDecoration reports whether the current row, which is not empty, repeats the header, is a
// horizontal line, or is the number of rows that a database's shell prints.
func (r *Reader) isDecoration() bool {
	if r.misquoted {
		return false
	}
	if len(r.cells) == 1 && r.cells[0][0] == '(' {
		return rowCount.MatchString(r.cells[0])
	}
	// Concatenated files can each have a byte order mark.
	isHeader := len(r.headerCells) > 1 && len(r.cells) == len(r.headerCells) &&
		strings.Trim(strings.TrimPrefix(r.cells[0], bom), `"`) == r.headerCells[0]
	return (isHeader && slices.Equal(r.cells[1:], r.headerCells[1:])) || r.isRule()
}

// isTotal reports whether the first nonempty cell of the current row labels a sum.
func (r *Reader) isTotal() bool {
	const maxLabel = 20
	label := cmp.Or(r.cells...)
	return len(label) <= maxLabel && total.MatchString(label)
}

// hasOnlyNumbers reports whether every nonempty cell of the current row is a number.
func (r *Reader) hasOnlyNumbers() bool {
	return !slices.ContainsFunc(r.cells, func(cell string) bool { return r.observe(cell)&sawValue&^sawNumber != 0 })
}
